-- The facts that attribute a status to the right push or pull request, and that end an expectation.
-- commit_statuses, expected_builds and remotes cannot gain columns while release 0.3.0 may be running.
-- No table here refers to repositories, so that a webhook never waits for the lock that a capture holds on that row.

CREATE TABLE status_origins (
    status_id bigint PRIMARY KEY REFERENCES commit_statuses ON DELETE CASCADE,
    source text NOT NULL,
    suite_id bigint,
    run_id bigint,
    branch text,
    started_at timestamptz
);
COMMENT ON TABLE status_origins IS 'What a forge says about the build behind a check run or job. A plain status has no row.';
COMMENT ON COLUMN status_origins.status_id IS 'The status.';
COMMENT ON COLUMN status_origins.source IS 'Separates independent checks with the same name, such as those of two apps or workflows.';
COMMENT ON COLUMN status_origins.suite_id IS 'The check suite or pipeline.';
COMMENT ON COLUMN status_origins.run_id IS 'The check run or job.';
COMMENT ON COLUMN status_origins.branch IS 'The branch or tag that was built. NULL: unknown.';
COMMENT ON COLUMN status_origins.started_at IS 'When the build started, by the database''s clock.';

CREATE TABLE build_endings (
    event_id uuid NOT NULL,
    endpoint_id uuid NOT NULL,
    reason text NOT NULL CHECK (reason IN ('ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits')),
    PRIMARY KEY (event_id, endpoint_id),
    FOREIGN KEY (event_id, endpoint_id) REFERENCES expected_builds (event_id, endpoint_id) ON DELETE CASCADE
);
COMMENT ON TABLE build_endings IS 'Why surehook dismissed a build. One that an operator dismissed has no row.';
COMMENT ON COLUMN build_endings.event_id IS 'The push or pull request event.';
COMMENT ON COLUMN build_endings.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests) or no_new_commits.';

CREATE TABLE pull_request_changes (
    event_id uuid PRIMARY KEY,
    repository_id uuid NOT NULL,
    ref text COLLATE "C" NOT NULL,
    change text NOT NULL CHECK (change IN ('updated', 'resumed', 'draft', 'closed')),
    head_sha text COLLATE "C" NOT NULL CHECK (head_sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'),
    branch text NOT NULL,
    is_from_fork boolean NOT NULL,
    updated_at timestamptz NOT NULL,
    created_at timestamptz NOT NULL
);
CREATE INDEX pull_request_changes_by_ref ON pull_request_changes (repository_id, ref, created_at);
CREATE INDEX pull_request_changes_by_commit ON pull_request_changes (head_sha);
CREATE INDEX pull_request_changes_by_time ON pull_request_changes (created_at);
COMMENT ON TABLE pull_request_changes IS 'The relayed events that start or end the expectation of a pull request''s build.';
COMMENT ON COLUMN pull_request_changes.event_id IS 'The relayed event.';
COMMENT ON COLUMN pull_request_changes.repository_id IS 'The base repository.';
COMMENT ON COLUMN pull_request_changes.ref IS 'refs/pull/N/head or refs/merge-requests/N/head.';
COMMENT ON COLUMN pull_request_changes.change IS 'updated (opened, or a new head), resumed (reopened, or no longer a draft), draft or closed.';
COMMENT ON COLUMN pull_request_changes.head_sha IS 'The head commit.';
COMMENT ON COLUMN pull_request_changes.branch IS 'The source branch.';
COMMENT ON COLUMN pull_request_changes.is_from_fork IS 'Whether that branch is in another repository.';
COMMENT ON COLUMN pull_request_changes.updated_at IS 'The time of the change, by the forge''s clock. It orders events that arrive late.';
COMMENT ON COLUMN pull_request_changes.created_at IS 'When the event arrived.';

CREATE TABLE poll_periods (
    repository_id uuid NOT NULL,
    polled_at timestamptz NOT NULL,
    unchanged_at timestamptz NOT NULL,
    PRIMARY KEY (repository_id, polled_at)
);
CREATE INDEX poll_periods_by_time ON poll_periods (polled_at);
COMMENT ON TABLE poll_periods IS 'The polls that found pushes. Those pushes happened between the two times.';
COMMENT ON COLUMN poll_periods.repository_id IS 'The followed repository.';
COMMENT ON COLUMN poll_periods.polled_at IS 'When the poll ended.';
COMMENT ON COLUMN poll_periods.unchanged_at IS 'When the previous successful poll ended.';

CREATE TABLE status_reads (
    repository_id uuid NOT NULL,
    sha text COLLATE "C" NOT NULL,
    requested_at timestamptz,
    started_at timestamptz,
    changed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (repository_id, sha)
);
CREATE INDEX status_reads_by_time ON status_reads (changed_at);
COMMENT ON TABLE status_reads IS 'Reads of a commit''s statuses outside the schedule: after a webhook of the forge, or for surehook status.';
COMMENT ON COLUMN status_reads.repository_id IS 'The repository.';
COMMENT ON COLUMN status_reads.sha IS 'The commit.';
COMMENT ON COLUMN status_reads.requested_at IS 'When a read was requested. NULL: one has started since.';
COMMENT ON COLUMN status_reads.started_at IS 'When the last read started.';
COMMENT ON COLUMN status_reads.changed_at IS 'When a read was last requested, started or stored.';

CREATE TABLE status_read_budgets (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    spent_until timestamptz NOT NULL
);
COMMENT ON TABLE status_read_budgets IS 'Limits the rate of status_reads for each forge connection, across all processes.';
COMMENT ON COLUMN status_read_budgets.connection_id IS 'The connection.';
COMMENT ON COLUMN status_read_budgets.spent_until IS 'Each read moves this time forward. No read starts while it is too far in the future.';
