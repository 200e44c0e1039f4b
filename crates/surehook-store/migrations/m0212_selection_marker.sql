-- Release 0.7.0 appended two exclusions to those of a connection with a selection, in order to stop release 0.6.0.
UPDATE forges SET excludes = trim_array(excludes, 2)
 WHERE excludes[cardinality(excludes) - 1:] = ARRAY['*', '../needs surehook 0.7'];

COMMENT ON COLUMN forges.includes IS 'Globs of the only repositories to follow. Empty: all.';
