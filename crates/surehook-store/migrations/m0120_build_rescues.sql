-- A build can be expected although its webhook was withheld, and a CI server can answer that it builds nothing.

ALTER TABLE expected_builds
    ADD COLUMN is_sent boolean NOT NULL DEFAULT true,
    ADD COLUMN rescued_at timestamptz,
    ADD COLUMN was_missed boolean NOT NULL DEFAULT false;

COMMENT ON TABLE expected_builds IS 'The pushes and pull requests that were delivered to, or withheld from, endpoints with expect_status.';
COMMENT ON COLUMN expected_builds.delivered_at IS 'When delivery_id succeeded or was withheld.';
COMMENT ON COLUMN expected_builds.is_sent IS 'Whether surehook has delivered one of its webhooks.';
COMMENT ON COLUMN expected_builds.rescued_at IS 'When its withheld webhooks were queued because it had not started. NULL again if they were withdrawn.';
COMMENT ON COLUMN expected_builds.was_missed IS 'Whether it has ever been missing. Releases before 0.6.0 do not set it.';

CREATE INDEX expected_builds_unsent_rescues ON expected_builds (rescued_at)
    WHERE rescued_at IS NOT NULL AND NOT is_sent AND NOT was_missed;

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined'));

COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered or declined (by the CI server).';
