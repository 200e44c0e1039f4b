-- A watch looks for the predecessors of each repository that it registers. Without these indexes, that read all rows.

CREATE INDEX repositories_detached_by_path ON repositories (path) WHERE state = 'detached';
CREATE INDEX repositories_detached_by_name ON repositories (name) WHERE state = 'detached';
CREATE INDEX repositories_by_retired_path ON repositories (retired_from) WHERE retired_from IS NOT NULL;
