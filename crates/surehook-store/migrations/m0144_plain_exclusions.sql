-- Release 0.6.0 no longer runs beside this one, so a selection needs no exclusions that stop it.
--
-- Existing rows keep theirs, because a running 0.7.0 would write them again. It also reads a row without them.

ALTER TABLE forges DROP CONSTRAINT forges_selection_needs_0_7;
COMMENT ON COLUMN forges.includes IS 'Globs of the only repositories to follow. Empty: all. With a selection, release 0.7.0 appended two entries to excludes, which are ignored.';
