-- A build that waits in its CI server's queue is not missing, and a skipped job does not replace a failed one.

ALTER TABLE expected_builds ADD COLUMN progressed_at timestamptz;
COMMENT ON COLUMN expected_builds.progressed_at IS 'The time of the status that decides the state. It postpones the deadlines of the builds that are queued behind this one.';
COMMENT ON COLUMN expected_builds.counted_from IS 'The start of both deadlines. It moves forward after an interruption, while the build is queued, and when a finished build runs again.';

-- Finds how long the recent builds of a repository took.
CREATE INDEX expected_builds_durations ON expected_builds (repository_id, endpoint_id, progressed_at)
    WHERE state = 'finished' AND progressed_at IS NOT NULL;

ALTER TABLE commit_statuses ADD COLUMN is_skipped boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN commit_statuses.is_skipped IS 'Whether the forge says that the job did not run. Its state is then success.';
