-- Documentation needs its own precedent, a build can be doubtful, and a forge can move a pull request without an event.
-- The previous release ignores the kinds and reasons that it does not know.

ALTER TABLE build_precedents
    DROP CONSTRAINT build_precedents_kind_check,
    ADD CONSTRAINT build_precedents_kind_check CHECK (kind IN (
        'ordinary_branch', 'special_branch', 'tag', 'pull_request', 'documentation'));

COMMENT ON COLUMN build_precedents.kind IS 'ordinary_branch, special_branch, tag, pull_request or documentation.';
COMMENT ON COLUMN build_precedents.family IS 'The start of the name of a special branch or a tag. For documentation, the kind of its ref, a space, and that family. Otherwise empty.';

ALTER TABLE pull_request_changes ADD COLUMN is_retargeted boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN pull_request_changes.is_retargeted IS 'Whether base_branch has changed since the event, whose webhook is therefore outdated.';

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined', 'no_precedent', 'unknown_precedent', 'may_hide_push', 'awaits_approval', 'doubtful_build'));

COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered or declined (by the CI server). For an unconfirmed build: no_precedent, unknown_precedent, may_hide_push, awaits_approval or doubtful_build.';
COMMENT ON COLUMN expected_builds.rescue_obstacle IS 'Why it became missing without a rescue: may_be_built, other_commit_built, outdated, newer_tag, may_override_skip, may_be_from_build, unreadable or unfetched.';
