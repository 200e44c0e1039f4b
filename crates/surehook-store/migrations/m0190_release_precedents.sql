-- A run that a release has started shows that its tag needs a build, but not that a webhook would start one. It gets a
-- kind of its own, which earlier releases ignore.

ALTER TABLE build_precedents
    DROP CONSTRAINT build_precedents_kind_check,
    ADD CONSTRAINT build_precedents_kind_check CHECK (kind IN (
        'ordinary_branch', 'default_branch', 'special_branch', 'tag', 'pull_request', 'branch_with_pull_request',
        'documentation', 'release', 'late_release'));
COMMENT ON COLUMN build_precedents.kind IS 'ordinary_branch, default_branch, special_branch, tag, pull_request, branch_with_pull_request (one build for both), release or late_release (a tag whose release was built within its deadline, or after it) or documentation. Before 0.9.0, the default branch was stored as a special one.';

-- A running 0.10.0 would take a new value of `trigger` for unknown, and learn from the run that it may rescue tags.
ALTER TABLE status_origins ADD COLUMN is_release boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN status_origins.is_release IS 'Whether a release has started its run. Its trigger is then manual.';

COMMENT ON COLUMN status_origins.is_from_base IS 'Whether its run only accompanies a pull request: pull_request_target or a review has started it.';
