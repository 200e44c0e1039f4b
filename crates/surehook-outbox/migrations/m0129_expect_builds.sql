-- An endpoint can expect only the builds that a repository's CI server is known to make.

ALTER TABLE endpoints ADD COLUMN expect_builds text NOT NULL DEFAULT 'all' CHECK (expect_builds IN ('all', 'usual'));

COMMENT ON COLUMN endpoints.expect_builds IS 'all, or usual: a build is missing only if the CI server has built that kind of update in that repository.';
