-- A push is compared with the most recently updated refs of its repository, to mark the commits that they already had.

CREATE INDEX repository_refs_by_update ON repository_refs (repository_id, updated_at);
