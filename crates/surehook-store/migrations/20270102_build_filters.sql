-- The facts by which an endpoint's scopes and filters decide whether it expects a build.

ALTER TABLE pull_request_changes
    ADD COLUMN base_branch text,
    ADD COLUMN has_skip_marker boolean NOT NULL DEFAULT false,
    ADD COLUMN is_head_read boolean NOT NULL DEFAULT false,
    ADD COLUMN paths text[];
COMMENT ON COLUMN pull_request_changes.base_branch IS 'The target branch. NULL: unknown.';
COMMENT ON COLUMN pull_request_changes.has_skip_marker IS 'Whether the title or the head commit is known to ask for no build.';
COMMENT ON COLUMN pull_request_changes.is_head_read IS 'Whether the head commit was read from the mirror.';
COMMENT ON COLUMN pull_request_changes.paths IS 'The files that differ between the merge base and the head. NULL: unknown.';

ALTER TABLE build_endings DROP CONSTRAINT build_endings_reason_check,
    ADD CONSTRAINT build_endings_reason_check CHECK (reason IN (
        'ref_deleted', 'closed', 'draft', 'unfollowed', 'excluded', 'no_new_commits', 'out_of_scope', 'skip_requested', 'filtered'));
COMMENT ON COLUMN build_endings.reason IS 'ref_deleted, closed, draft, unfollowed, excluded (by expect_pull_requests), no_new_commits, out_of_scope, skip_requested or filtered.';

CREATE TABLE expired_status_repositories (
    repository_id uuid PRIMARY KEY
);
COMMENT ON TABLE expired_status_repositories IS 'The repositories of which a status has expired. Unlike others without statuses, they have had a CI.';
COMMENT ON COLUMN expired_status_repositories.repository_id IS 'The repository.';
