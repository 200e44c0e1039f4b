-- The run of a release is expected only of a tag that has a release.

ALTER TABLE expected_builds ADD COLUMN has_release boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN expected_builds.has_release IS 'Whether the forge had published a release of its tag at the read after its deadline. A prerelease does not count.';
