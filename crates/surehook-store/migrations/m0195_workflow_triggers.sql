-- The triggers of workflows, and a conflict, can show why an update has no run.

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined', 'no_precedent', 'unknown_precedent', 'usually_unbuilt', 'may_hide_push',
        'awaits_approval', 'doubtful_build', 'built_in_fork', 'awaits_other_service', 'excluded_by_paths', 'conflict'));
COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered, declined (by the CI server) or built_in_fork. For an unconfirmed build: no_precedent, unknown_precedent, usually_unbuilt, excluded_by_paths (of the workflows), conflict, may_hide_push, awaits_approval, awaits_other_service or doubtful_build.';

ALTER TABLE expected_builds
    ADD COLUMN is_untriggered boolean NOT NULL DEFAULT false,
    ADD COLUMN has_awaited_merge boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN expected_builds.is_untriggered IS 'Whether it became missing although no workflow''s trigger matches its update.';
COMMENT ON COLUMN expected_builds.has_awaited_merge IS 'Whether its deadline was postponed because the forge did not yet know of a conflict.';

ALTER TABLE pull_request_changes
    ADD COLUMN listed_paths text[],
    ADD COLUMN excluded_workflows text[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN pull_request_changes.listed_paths IS 'The files of an overdue head from a fork, as the forge lists them. NULL: unknown.';
COMMENT ON COLUMN pull_request_changes.excluded_workflows IS 'For an overdue head, the ids of the workflows that it need not start.';
