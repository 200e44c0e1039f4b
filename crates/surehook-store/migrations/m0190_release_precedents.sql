-- A run that a release has started shows that its tag needs a build, but not that a webhook would start one. It gets a
-- kind of its own, which earlier releases ignore.

ALTER TABLE build_precedents
    DROP CONSTRAINT build_precedents_kind_check,
    ADD CONSTRAINT build_precedents_kind_check CHECK (kind IN (
        'ordinary_branch', 'default_branch', 'special_branch', 'tag', 'pull_request', 'branch_with_pull_request',
        'documentation', 'release'));
COMMENT ON COLUMN build_precedents.kind IS 'ordinary_branch, default_branch, special_branch, tag, pull_request, branch_with_pull_request (one build for both), release (a tag whose release was built) or documentation. Before 0.9.0, the default branch was stored as a special one.';

COMMENT ON COLUMN status_origins.trigger IS 'What started the build: push, pull_request, manual, release, unrelated (such as a schedule), or skipped for a pipeline that did not run. NULL: unknown.';
COMMENT ON COLUMN status_origins.is_from_base IS 'Whether its run only accompanies a pull request: pull_request_target or a review has started it.';
