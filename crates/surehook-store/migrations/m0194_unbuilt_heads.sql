-- The heads that the check of an endpoint has found without a build are kept, and a recent one opens an alert.
-- They are not in expected_builds, where the previous release could rescue them. It ignores this table.

CREATE TABLE unbuilt_heads (
    endpoint_id uuid NOT NULL,
    repository_id uuid NOT NULL REFERENCES repositories,
    pull_request bigint NOT NULL,
    head_id uuid NOT NULL DEFAULT gen_random_uuid() UNIQUE,
    ref bytea NOT NULL,
    head_sha text COLLATE "C" NOT NULL,
    commit_sha text COLLATE "C" NOT NULL,
    title text NOT NULL,
    author text NOT NULL,
    url text,
    is_from_fork boolean NOT NULL,
    usual_context text NOT NULL,
    has_usual_ci boolean NOT NULL,
    pushed_at timestamptz NOT NULL,
    may_alert boolean NOT NULL,
    state text NOT NULL CHECK (state IN ('expected', 'running', 'finished', 'missing', 'dismissed')),
    started_at timestamptz,
    deciding_status_id bigint,
    ending text,
    checked_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (endpoint_id, repository_id, pull_request)
);

COMMENT ON TABLE unbuilt_heads IS 'Internal. The default branches and pull requests that the check of an endpoint has found without a build or its result. They have no event and no delivery.';
COMMENT ON COLUMN unbuilt_heads.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN unbuilt_heads.repository_id IS 'The repository.';
COMMENT ON COLUMN unbuilt_heads.pull_request IS 'The number of the pull request, or 0 for the default branch.';
COMMENT ON COLUMN unbuilt_heads.head_id IS 'Random. Alerts and dismissals use it in place of the id of an event.';
COMMENT ON COLUMN unbuilt_heads.ref IS 'The full name of the ref, in UTF-8.';
COMMENT ON COLUMN unbuilt_heads.head_sha IS 'The commit that the ref had at the check.';
COMMENT ON COLUMN unbuilt_heads.commit_sha IS 'The commit that lacks its build: the head, or one beneath commits that need none.';
COMMENT ON COLUMN unbuilt_heads.title IS 'The title of that commit, or of the pull request.';
COMMENT ON COLUMN unbuilt_heads.author IS 'The committer, or the author of the pull request. Empty if unknown.';
COMMENT ON COLUMN unbuilt_heads.url IS 'Its page in the forge.';
COMMENT ON COLUMN unbuilt_heads.is_from_fork IS 'Whether it is a pull request from a fork.';
COMMENT ON COLUMN unbuilt_heads.usual_context IS 'A context that has built such heads, or the one that is pending.';
COMMENT ON COLUMN unbuilt_heads.has_usual_ci IS 'Whether a recognized CI server usually builds such heads, so that the statuses of other services are no build.';
COMMENT ON COLUMN unbuilt_heads.pushed_at IS 'For a recent head, the latest time at which it can have been pushed. For an older one, the time of its commit or last change.';
COMMENT ON COLUMN unbuilt_heads.may_alert IS 'Whether it opens an alert while it is missing. False if its deadline had passed at the check.';
COMMENT ON COLUMN unbuilt_heads.state IS 'As in expected_builds.';
COMMENT ON COLUMN unbuilt_heads.started_at IS 'The time of the status that decides the state. NULL without one.';
COMMENT ON COLUMN unbuilt_heads.deciding_status_id IS 'That status, for messages. It may have expired.';
COMMENT ON COLUMN unbuilt_heads.ending IS 'Why surehook dismissed it, as in build_endings. NULL if an operator did.';
COMMENT ON COLUMN unbuilt_heads.checked_at IS 'When its last read started.';
