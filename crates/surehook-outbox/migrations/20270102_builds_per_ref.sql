-- Refs that are pushed to one commit together each need a build. Up to release 0.4.0 one build counted for all of them, so
-- a stored endpoint whose CI server ignores tags would begin to page. It keeps that rule.

ALTER TABLE endpoints ADD COLUMN expect_build_per text NOT NULL DEFAULT 'ref' CHECK (expect_build_per IN ('ref', 'commit'));
COMMENT ON COLUMN endpoints.expect_build_per IS 'Whether refs that are pushed to one commit together need a build for each ref, or one for the commit.';

UPDATE endpoints
   SET expect_build_per = 'commit', retained_settings = retained_settings || '{"expect_build_per": "commit"}'
 WHERE expect_status IS NOT NULL;
