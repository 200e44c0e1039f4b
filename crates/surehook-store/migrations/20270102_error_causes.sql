-- The cause of a stored error, as a code, so that alerts need not read its text. The previous release leaves these columns
-- as they are, so each applies only while its error is set.
ALTER TABLE forges ADD COLUMN last_error_cause text NOT NULL DEFAULT 'unspecified';
COMMENT ON COLUMN forges.last_error_cause IS 'The cause of last_error, such as certificate_expired or http_502.';
ALTER TABLE remotes ADD COLUMN last_error_cause text NOT NULL DEFAULT 'unspecified';
COMMENT ON COLUMN remotes.last_error_cause IS 'The cause of last_error, such as certificate_expired or http_502.';
ALTER TABLE forge_comparisons ADD COLUMN last_error_cause text NOT NULL DEFAULT 'unspecified';
COMMENT ON COLUMN forge_comparisons.last_error_cause IS 'The cause of last_error, such as http_403.';
ALTER TABLE expected_builds ADD COLUMN forge_error_cause text NOT NULL DEFAULT 'unspecified';
COMMENT ON COLUMN expected_builds.forge_error_cause IS 'The cause of forge_error while forge_problem is set, such as http_403.';
