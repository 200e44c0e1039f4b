-- Forge connections: one credential and one inbound hook for all repositories of an organization, group or user.

CREATE TABLE forges (
    connection_id uuid PRIMARY KEY,
    name text NOT NULL UNIQUE,
    kind text NOT NULL CHECK (kind IN ('github', 'gitea', 'gitlab')),
    url text NOT NULL,
    org text NOT NULL,
    interval_s integer NOT NULL CHECK (interval_s > 0),
    excludes text[] NOT NULL,
    allow_private boolean NOT NULL,
    ca_certificates text,
    paused boolean NOT NULL,
    next_listing_at timestamptz NOT NULL DEFAULT now(),
    signals bigint NOT NULL DEFAULT 0 CHECK (signals >= 0),
    claim_id uuid,
    claimed_until timestamptz NOT NULL DEFAULT '-infinity',
    last_listing_at timestamptz NOT NULL DEFAULT now(),
    last_success_at timestamptz NOT NULL DEFAULT now(),
    listed_at timestamptz NOT NULL,
    first_listed_at timestamptz NOT NULL,
    listed integer NOT NULL DEFAULT 0,
    missing integer NOT NULL DEFAULT 0,
    unfollowed jsonb NOT NULL,
    failures integer NOT NULL DEFAULT 0,
    failing_since timestamptz,
    failure_persists boolean NOT NULL DEFAULT false,
    problem text CHECK (problem IN ('unreachable', 'rejected')),
    last_error text,
    last_hook_at timestamptz,
    hooks_rejected integer NOT NULL DEFAULT 0,
    last_hook_error text,
    created_at timestamptz NOT NULL DEFAULT now(),
    CHECK (num_nulls(nullif(failures, 0), failing_since, problem, last_error) IN (0, 4))
) WITH (fillfactor = 70);

CREATE UNIQUE INDEX forges_org_key ON forges (url, lower(org));

COMMENT ON TABLE forges IS 'The forge connections, with the state of their listings and inbound hooks.';
COMMENT ON COLUMN forges.connection_id IS 'Also the last segment of the hook URL.';
COMMENT ON COLUMN forges.name IS 'The name in commands.';
COMMENT ON COLUMN forges.kind IS 'The dialect of the API.';
COMMENT ON COLUMN forges.url IS 'The base URL. The token is sent nowhere else.';
COMMENT ON COLUMN forges.org IS 'The organization, group or user.';
COMMENT ON COLUMN forges.interval_s IS 'The time between polls of each repository, and the shortest regular time between listings.';
COMMENT ON COLUMN forges.excludes IS 'Globs of the repositories to leave out.';
COMMENT ON COLUMN forges.allow_private IS 'Whether the host may resolve to a loopback or private address.';
COMMENT ON COLUMN forges.ca_certificates IS 'The trusted certificate authorities, as PEM. NULL: those of the system.';
COMMENT ON COLUMN forges.paused IS 'Whether listings and polls are suspended.';
COMMENT ON COLUMN forges.next_listing_at IS 'When a listing is due. It advances only after one, so an interrupted one is repeated.';
COMMENT ON COLUMN forges.signals IS 'Pending requests for an immediate listing. A listing subtracts only those that preceded it.';
COMMENT ON COLUMN forges.claim_id IS 'Identifies the running listing.';
COMMENT ON COLUMN forges.claimed_until IS 'Until when no other listing starts. The running one keeps extending it.';
COMMENT ON COLUMN forges.last_listing_at IS 'When the last listing finished.';
COMMENT ON COLUMN forges.last_success_at IS 'When the last successful listing started.';
COMMENT ON COLUMN forges.listed_at IS 'The same by the clock of the forge. A repository that is created later is new.';
COMMENT ON COLUMN forges.first_listed_at IS 'The first value of listed_at.';
COMMENT ON COLUMN forges.listed IS 'The number of repositories in that listing.';
COMMENT ON COLUMN forges.missing IS 'The number of followed repositories that it lacked, if they were too many to stop following without confirmation.';
COMMENT ON COLUMN forges.unfollowed IS 'The listed repositories that are not followed, by their id in the forge, with the reason.';
COMMENT ON COLUMN forges.failures IS 'The number of consecutive failed listings.';
COMMENT ON COLUMN forges.failing_since IS 'When the first of them finished.';
COMMENT ON COLUMN forges.failure_persists IS 'Whether they have lasted long enough for an alert.';
COMMENT ON COLUMN forges.problem IS 'The class of the last failure. NULL after a success.';
COMMENT ON COLUMN forges.last_error IS 'The description of the last failure. NULL after a success.';
COMMENT ON COLUMN forges.last_hook_at IS 'When the last valid inbound webhook arrived.';
COMMENT ON COLUMN forges.hooks_rejected IS 'Consecutive rejected inbound webhooks. Counting stops at the threshold of the alert.';
COMMENT ON COLUMN forges.last_hook_error IS 'Why the last of them was rejected.';
COMMENT ON COLUMN forges.created_at IS 'When the connection was added.';

CREATE TABLE forge_secrets (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    kind text CHECK (kind IN ('credential', 'hook')),
    secret text NOT NULL CHECK (secret <> ''),
    key_id text NOT NULL DEFAULT 'none',
    PRIMARY KEY (connection_id, kind)
);

COMMENT ON TABLE forge_secrets IS 'The secrets of forge connections.';
COMMENT ON COLUMN forge_secrets.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_secrets.kind IS 'credential: the token for the API and for Git. hook: verifies inbound webhooks.';
COMMENT ON COLUMN forge_secrets.secret IS 'The value.';
COMMENT ON COLUMN forge_secrets.key_id IS 'The master key that encrypts secret, or none.';

ALTER TABLE remotes
    ADD COLUMN connection_id uuid REFERENCES forges,
    ADD COLUMN upstream_id bigint,
    ADD COLUMN stopped text CHECK (stopped IN ('gone', 'hidden', 'excluded')),
    ADD COLUMN stopped_at timestamptz,
    ADD COLUMN removal_hook_at timestamptz,
    ADD COLUMN first_fetch jsonb,
    ADD COLUMN is_cloned boolean NOT NULL DEFAULT true,
    ADD COLUMN failure_persists boolean NOT NULL DEFAULT false,
    ADD CONSTRAINT remotes_upstream_check CHECK (connection_id IS NULL OR upstream_id IS NOT NULL);

CREATE UNIQUE INDEX remotes_upstream_key ON remotes (connection_id, upstream_id) WHERE connection_id IS NOT NULL;
-- A connection looks for the predecessors of each repository that it registers.
CREATE INDEX remotes_released ON remotes (upstream_id) WHERE connection_id IS NULL AND upstream_id IS NOT NULL;
CREATE INDEX repositories_deleted_by_name ON repositories (name) WHERE state = 'deleted';

COMMENT ON TABLE remotes IS 'The upstream and polling state of each followed repository. Every poll updates its row, so only keys are indexed.';
COMMENT ON COLUMN remotes.connection_id IS 'The forge connection that provides the settings and the credential. NULL: it is followed individually.';
COMMENT ON COLUMN remotes.upstream_id IS 'The id of the repository in the forge; the default numeric id in payloads.';
COMMENT ON COLUMN remotes.stopped IS 'Why its connection no longer polls it. It is then also paused. hidden: the token does not see it, and nothing shows that it has gone.';
COMMENT ON COLUMN remotes.stopped_at IS 'When stopped was last set.';
COMMENT ON COLUMN remotes.removal_hook_at IS 'When a webhook of the forge reported its deletion, or its transfer to another owner.';
COMMENT ON COLUMN remotes.first_fetch IS 'Decides which refs of the first fetch that finds any are sent. NULL afterwards.';
COMMENT ON COLUMN remotes.is_cloned IS 'False until the first successful poll of a repository that a connection found.';
COMMENT ON COLUMN remotes.failure_persists IS 'Whether the failed polls have lasted long enough for the alert of its connection.';
