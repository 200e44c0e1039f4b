-- Commit statuses that CI servers report, the permission to report them, and the builds that endpoints expect.

-- These are not rows of token_grants, because release 0.2.0 takes any row there for permission to read.
CREATE TABLE token_status_grants (
    token_id uuid NOT NULL REFERENCES tokens ON DELETE CASCADE,
    repository text NOT NULL CHECK (repository <> ''),
    inherited_by uuid,
    PRIMARY KEY (token_id, repository)
);
COMMENT ON TABLE token_status_grants IS 'The repositories whose commit statuses a token may report.';
COMMENT ON COLUMN token_status_grants.token_id IS 'The token.';
COMMENT ON COLUMN token_status_grants.repository IS 'A repository name, GROUP/* or *.';
COMMENT ON COLUMN token_status_grants.inherited_by IS 'As in token_grants.';

CREATE TABLE commit_statuses (
    status_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    repository_id uuid NOT NULL REFERENCES repositories,
    sha text COLLATE "C" NOT NULL CHECK (sha ~ '^([0-9a-f]{40}|[0-9a-f]{64})$'),
    state text NOT NULL CHECK (state IN ('pending', 'success', 'failure', 'error')),
    context text NOT NULL CHECK (context <> ''),
    description text,
    target_url text,
    creator text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
CREATE INDEX commit_statuses_by_commit ON commit_statuses (repository_id, sha, status_id);
CREATE INDEX commit_statuses_by_repository ON commit_statuses (repository_id, created_at);
CREATE INDEX commit_statuses_by_time ON commit_statuses (created_at);
COMMENT ON TABLE commit_statuses IS 'What CI servers reported about commits. Rows never change; the newest of a context applies.';
COMMENT ON COLUMN commit_statuses.status_id IS 'Orders the statuses.';
COMMENT ON COLUMN commit_statuses.repository_id IS 'The repository.';
COMMENT ON COLUMN commit_statuses.sha IS 'The commit. It need not exist in the repository.';
COMMENT ON COLUMN commit_statuses.state IS 'pending, success, failure or error.';
COMMENT ON COLUMN commit_statuses.context IS 'Names the build. Compared without regard to case.';
COMMENT ON COLUMN commit_statuses.description IS 'Plain text for people.';
COMMENT ON COLUMN commit_statuses.target_url IS 'The page of the build, as reported. It can have any scheme.';
COMMENT ON COLUMN commit_statuses.creator IS 'The name of the token that reported it.';
COMMENT ON COLUMN commit_statuses.created_at IS 'When it was reported.';

CREATE TABLE expected_builds (
    endpoint_id uuid NOT NULL,
    event_id uuid NOT NULL,
    delivery_id uuid NOT NULL,
    repository_id uuid NOT NULL REFERENCES repositories,
    ref bytea NOT NULL,
    after_sha text NOT NULL,
    commit_sha text COLLATE "C" NOT NULL,
    sequence bigint NOT NULL,
    pushed_at timestamptz NOT NULL,
    delivered_at timestamptz NOT NULL,
    state text NOT NULL DEFAULT 'expected' CHECK (state IN ('expected', 'running', 'finished', 'missing', 'dismissed')),
    started_at timestamptz,
    counted_from timestamptz NOT NULL DEFAULT clock_timestamp(),
    interruptions integer NOT NULL DEFAULT 0 CHECK (interruptions >= 0),
    decided_by text COLLATE "C",
    PRIMARY KEY (event_id, endpoint_id)
);
CREATE INDEX expected_builds_open ON expected_builds (repository_id, endpoint_id) WHERE state IN ('expected', 'running', 'missing');
CREATE INDEX expected_builds_by_time ON expected_builds (delivered_at);
CREATE INDEX expected_builds_finished_by_commit ON expected_builds (commit_sha) WHERE state = 'finished';
CREATE INDEX expected_builds_finished_by_decider ON expected_builds (decided_by) WHERE state = 'finished';
COMMENT ON TABLE expected_builds IS 'The pushes that were delivered to endpoints with expect_status.';
COMMENT ON COLUMN expected_builds.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN expected_builds.event_id IS 'The push.';
COMMENT ON COLUMN expected_builds.delivery_id IS 'Its latest delivery while the build was open.';
COMMENT ON COLUMN expected_builds.repository_id IS 'The repository.';
COMMENT ON COLUMN expected_builds.ref IS 'The full name of the ref, in UTF-8.';
COMMENT ON COLUMN expected_builds.after_sha IS 'The new value of the ref. For an annotated tag, the tag object.';
COMMENT ON COLUMN expected_builds.commit_sha IS 'The commit that after_sha resolves to.';
COMMENT ON COLUMN expected_builds.sequence IS 'The number of the push in its repository.';
COMMENT ON COLUMN expected_builds.pushed_at IS 'When the push was recorded. Earlier statuses do not count.';
COMMENT ON COLUMN expected_builds.delivered_at IS 'When delivery_id succeeded.';
COMMENT ON COLUMN expected_builds.state IS 'expected, running, finished (with any result), missing or dismissed.';
COMMENT ON COLUMN expected_builds.started_at IS 'When the first status that covers the push arrived.';
COMMENT ON COLUMN expected_builds.counted_from IS 'The start of both deadlines. It moves forward after an interruption, and when a finished build runs again.';
COMMENT ON COLUMN expected_builds.interruptions IS 'How often the server could not accept statuses while the build was awaited.';
COMMENT ON COLUMN expected_builds.decided_by IS 'The commit whose status decided the state. A pending status on it, or on commit_sha, can reopen a finished build.';

CREATE TABLE build_checks (
    storage_id uuid PRIMARY KEY REFERENCES storages ON DELETE CASCADE,
    feed_cursor text NOT NULL,
    endpoint_ids uuid[] NOT NULL,
    alive_at timestamptz NOT NULL,
    checked_at timestamptz NOT NULL
);
COMMENT ON TABLE build_checks IS 'The progress of each server''s deadline check. Empty while no endpoint has expect_status.';
COMMENT ON COLUMN build_checks.storage_id IS 'The server''s storage. It checks the builds of the repositories there.';
COMMENT ON COLUMN build_checks.feed_cursor IS 'Attempts before this position have been read. Opaque.';
COMMENT ON COLUMN build_checks.endpoint_ids IS 'The endpoints that already had expect_status at that position.';
COMMENT ON COLUMN build_checks.alive_at IS 'The last time at which the server was known to accept statuses.';
COMMENT ON COLUMN build_checks.checked_at IS 'The start of the last check that read all attempts and examined all builds.';
