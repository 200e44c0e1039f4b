-- Directories whose bare repositories are imported automatically, and the identity that a forge reports for each.

CREATE TABLE watches (
    watch_id           uuid PRIMARY KEY,
    storage_id         uuid NOT NULL REFERENCES storages,
    path               bytea NOT NULL,
    prefix             text CHECK (prefix <> ''),
    exclude            text[] NOT NULL,
    all_refs           boolean NOT NULL,
    url                text CHECK (url <> ''),
    ssh_url            text CHECK (ssh_url <> ''),
    detected_url       text CHECK (detected_url <> ''),
    unavailable_reason text,
    skipped            jsonb NOT NULL DEFAULT '{}',
    created_at         timestamptz NOT NULL,
    UNIQUE (storage_id, path)
);
COMMENT ON TABLE watches IS 'Directories whose bare repositories are imported automatically.';
COMMENT ON COLUMN watches.watch_id IS 'Random. The subject of its storage_unavailable alert.';
COMMENT ON COLUMN watches.storage_id IS 'The storage whose server watches the directory.';
COMMENT ON COLUMN watches.path IS 'The canonical path, as bytes.';
COMMENT ON COLUMN watches.prefix IS 'The group that contains its repositories. NULL: none.';
COMMENT ON COLUMN watches.exclude IS 'Globs of relative paths, without .git, that are not watched.';
COMMENT ON COLUMN watches.all_refs IS 'Whether refs other than branches and tags are captured.';
COMMENT ON COLUMN watches.url IS 'The base URL of the forge, as configured.';
COMMENT ON COLUMN watches.ssh_url IS 'The start of each SSH clone URL, ending in a colon or slash.';
COMMENT ON COLUMN watches.detected_url IS 'The first base URL that a hook reported. Applies to repositories that have not reported one.';
COMMENT ON COLUMN watches.unavailable_reason IS 'Why the directory, or a volume below it, cannot be read. NULL: it is available.';
COMMENT ON COLUMN watches.skipped IS 'An object that maps each path that cannot be watched to the reason.';
COMMENT ON COLUMN watches.created_at IS 'When watching began, by the clock of its node, because it is compared with file times.';

ALTER TABLE repositories
    ADD COLUMN watch_id          uuid REFERENCES watches ON DELETE SET NULL,
    ADD COLUMN directory_ids     bigint[],
    ADD COLUMN forge_path        text CHECK (forge_path <> ''),
    ADD COLUMN detected_url      text CHECK (detected_url <> ''),
    ADD COLUMN detected_forge_id bigint CHECK (detected_forge_id > 0);
COMMENT ON COLUMN repositories.watch_id IS 'The watch that manages this imported repository, if any.';
COMMENT ON COLUMN repositories.directory_ids IS 'Identifies its directory, then each parent on the same volume, by inode and birth time. Distinguishes a move from a copy, and a deletion from an unmounted volume.';
COMMENT ON COLUMN repositories.forge_path IS 'Its URL path on the forge, such as team/App.';
COMMENT ON COLUMN repositories.detected_url IS 'The base URL of the forge, as last reported by a hook.';
COMMENT ON COLUMN repositories.detected_forge_id IS 'Its id on the forge, as last reported by a hook. forge_id overrides it.';
