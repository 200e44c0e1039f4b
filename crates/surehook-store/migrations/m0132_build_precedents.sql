-- A rescue needs proof that its webhook is lost and still wanted, and a page can need a precedent.

CREATE TABLE build_precedents (
    repository_id uuid NOT NULL REFERENCES repositories,
    kind text NOT NULL CHECK (kind IN ('ordinary_branch', 'special_branch', 'tag', 'pull_request')),
    family text NOT NULL,
    context text NOT NULL,
    PRIMARY KEY (repository_id, kind, family, context)
);

COMMENT ON TABLE build_precedents IS 'Internal. The classes of updates that a repository''s CI servers have built. They outlast the statuses, so that a broken CI server keeps them.';
COMMENT ON COLUMN build_precedents.repository_id IS 'The repository.';
COMMENT ON COLUMN build_precedents.kind IS 'ordinary_branch, special_branch, tag or pull_request.';
COMMENT ON COLUMN build_precedents.family IS 'The start of the name of a special branch or a tag. Empty for the other kinds.';
COMMENT ON COLUMN build_precedents.context IS 'A context of such a build, in lowercase.';

ALTER TABLE status_origins ADD COLUMN trigger text;

COMMENT ON COLUMN status_origins.trigger IS 'What started the build: push, pull_request, manual, unrelated (such as a schedule), or skipped for a pipeline that did not run. NULL: unknown.';

ALTER TABLE expected_builds
    ADD COLUMN survey_due_at timestamptz DEFAULT now(),
    ADD COLUMN evidence_read_at timestamptz,
    ADD COLUMN is_evidence_requested boolean NOT NULL DEFAULT false,
    ADD COLUMN rescue_obstacle text;

COMMENT ON COLUMN expected_builds.survey_due_at IS 'When to search for a precedent of its class, if the endpoint expects only usual builds. NULL: done.';
COMMENT ON COLUMN expected_builds.evidence_read_at IS 'When the statuses of all commits that can speak against its rescue were last read from the forge.';
COMMENT ON COLUMN expected_builds.is_evidence_requested IS 'Whether a rescue waits for another such read.';
COMMENT ON COLUMN expected_builds.rescue_obstacle IS 'Why it became missing without a rescue: may_be_built, other_commit_built, outdated, newer_tag, may_override_skip, unreadable or unfetched.';

CREATE INDEX expected_builds_unsurveyed ON expected_builds (endpoint_id, survey_due_at) WHERE survey_due_at IS NOT NULL;
CREATE INDEX expected_builds_dismissed_by_commit ON expected_builds (commit_sha) WHERE state = 'dismissed';

ALTER TABLE build_endings
    DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested',
        'filtered', 'declined', 'no_precedent', 'unknown_precedent', 'may_hide_push', 'awaits_approval'));

COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested, filtered or declined (by the CI server). For an unconfirmed build: no_precedent, unknown_precedent, may_hide_push or awaits_approval.';
