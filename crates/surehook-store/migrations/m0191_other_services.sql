-- A status that waits for a review or a merge beside a pull request's finished CI is no hang.

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined', 'no_precedent', 'unknown_precedent', 'usually_unbuilt', 'may_hide_push',
        'awaits_approval', 'doubtful_build', 'built_in_fork', 'awaits_other_service'));
COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered, declined (by the CI server) or built_in_fork. For an unconfirmed build: no_precedent, unknown_precedent, usually_unbuilt, may_hide_push, awaits_approval, awaits_other_service or doubtful_build.';
