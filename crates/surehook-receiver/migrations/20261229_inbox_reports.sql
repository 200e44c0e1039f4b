-- The receiver reports its builds as commit statuses. Their progress is stored, so that retries survive a restart.

CREATE TABLE inbox_reports (
    build_id       bigint PRIMARY KEY REFERENCES inbox_builds ON DELETE CASCADE,
    log_key        uuid NOT NULL DEFAULT gen_random_uuid(),
    reported_state text CHECK (reported_state IN ('queued', 'running', 'finished', 'lost')),
    due_at         timestamptz DEFAULT now(),
    failures       integer NOT NULL DEFAULT 0 CHECK (failures >= 0),
    failing_since  timestamptz,
    error          text,
    CONSTRAINT inbox_reports_failing CHECK ((failures = 0) = (error IS NULL) AND (failures = 0) = (failing_since IS NULL))
);
CREATE INDEX inbox_reports_open ON inbox_reports (due_at) WHERE due_at IS NOT NULL;

COMMENT ON TABLE inbox_reports IS 'Builds whose state is reported as a commit status.';
COMMENT ON COLUMN inbox_reports.log_key IS 'The secret in the link to the build''s log.';
COMMENT ON COLUMN inbox_reports.reported_state IS 'The last state of the build that the status API accepted.';
COMMENT ON COLUMN inbox_reports.due_at IS
    'The earliest time for the next request. Null once the result is reported or the report is abandoned.';
COMMENT ON COLUMN inbox_reports.failures IS 'Consecutive failed requests.';
COMMENT ON COLUMN inbox_reports.failing_since IS 'The time of the first of those failures.';
COMMENT ON COLUMN inbox_reports.error IS 'The reason for the last of those failures.';
