-- A connection can select its repositories.
--
-- Release 0.6.0 does not read the selection, and would send the webhooks of the whole organization. A connection with a
-- selection therefore also stores two exclusions for that release. The first keeps it from relaying events. The second
-- is invalid, so that its listings fail, and neither add nor stop a repository.

ALTER TABLE forges
    ADD COLUMN includes text[] NOT NULL DEFAULT '{}',
    ADD CONSTRAINT forges_selection_needs_0_7 CHECK (includes = '{}' OR excludes @> ARRAY['*', '../needs surehook 0.7']);
COMMENT ON COLUMN forges.includes IS 'Globs of the only repositories to follow. Empty: all. Otherwise the last two entries of excludes are only for release 0.6.0.';
