-- A data directory keeps a record of its database, so that a server notices an empty or foreign database, or one that went
-- back in time. A restored installation can be paused. A watch or an import follows the symbolic link that it was given.

CREATE TABLE surehook_installation (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    installation_id uuid NOT NULL DEFAULT gen_random_uuid(),
    generation bigint NOT NULL DEFAULT 0 CHECK (generation >= 0),
    rewound_at timestamptz,
    is_paused boolean NOT NULL DEFAULT false
) WITH (fillfactor = 50);

INSERT INTO surehook_installation DEFAULT VALUES;

COMMENT ON TABLE surehook_installation IS 'The identity and state of the installation as a whole.';
COMMENT ON COLUMN surehook_installation.singleton IS 'Limits the table to one row.';
COMMENT ON COLUMN surehook_installation.installation_id IS 'Random. Also stored in each data directory.';
COMMENT ON COLUMN surehook_installation.generation IS 'Each active server increases it, and then stores it in its data directory. A higher value there reveals lost commits.';
COMMENT ON COLUMN surehook_installation.rewound_at IS 'When a server last found that commits were lost. NULL after an operator has dealt with it.';
COMMENT ON COLUMN surehook_installation.is_paused IS 'Set by restore --paused. Servers and workers then contact nobody.';

CREATE TABLE missing_repositories (
    repository_id uuid PRIMARY KEY,
    storage_id uuid NOT NULL,
    name text NOT NULL,
    path bytea,
    is_settled boolean NOT NULL DEFAULT false
);

COMMENT ON TABLE missing_repositories IS 'The repositories that a data directory has recorded, and that the database lost when it went back in time.';
COMMENT ON COLUMN missing_repositories.repository_id IS 'Its former id.';
COMMENT ON COLUMN missing_repositories.storage_id IS 'The storage that recorded it.';
COMMENT ON COLUMN missing_repositories.name IS 'Its former name.';
COMMENT ON COLUMN missing_repositories.path IS 'Its absolute path if it was imported, as bytes.';
COMMENT ON COLUMN missing_repositories.is_settled IS 'It was added again, or an operator has accepted its loss.';

ALTER TABLE watches ADD COLUMN typed_path bytea;
ALTER TABLE repositories ADD COLUMN typed_path bytea;
CREATE INDEX repositories_with_typed_path ON repositories (storage_id) WHERE typed_path IS NOT NULL;

COMMENT ON COLUMN watches.typed_path IS 'The absolute path that the operator gave, if it has a symbolic link. path changes when it leads elsewhere.';
COMMENT ON COLUMN repositories.typed_path IS 'As in watches, for an imported repository outside any watch.';
