-- Stores more of what a forge lists about each repository. The check of existing builds skips archived repositories,
-- and first fetches need the size.

ALTER TABLE forge_identities
    ADD COLUMN is_archived boolean NOT NULL DEFAULT false,
    ADD COLUMN size_bytes bigint CHECK (size_bytes >= 0),
    ADD COLUMN default_branch text;

COMMENT ON COLUMN forge_identities.is_archived IS 'Whether the forge has archived it, so that it accepts no push.';
COMMENT ON COLUMN forge_identities.size_bytes IS 'The estimate of its size on disk by the forge. NULL: unknown.';
COMMENT ON COLUMN forge_identities.default_branch IS 'The short name, which is known before the first fetch.';
