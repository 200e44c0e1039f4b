-- Followed repositories: hosted repositories that mirror a remote instead of accepting pushes.

CREATE TABLE remotes (
    repository_id uuid PRIMARY KEY REFERENCES repositories,
    url text NOT NULL,
    web_url text,
    ssh_url text,
    username text,
    known_hosts text,
    ca_certificates text,
    allow_private boolean NOT NULL,
    interval_s integer NOT NULL CHECK (interval_s > 0),
    paused boolean NOT NULL,
    next_poll_at timestamptz NOT NULL DEFAULT now(),
    signals bigint NOT NULL DEFAULT 0 CHECK (signals >= 0),
    last_hook_at timestamptz,
    last_poll_at timestamptz NOT NULL DEFAULT now(),
    last_success_at timestamptz NOT NULL DEFAULT now(),
    failures integer NOT NULL DEFAULT 0,
    failing_since timestamptz,
    problem text CHECK (problem IN ('unreachable', 'rejected', 'refs_missing')),
    last_error text,
    CHECK (num_nulls(nullif(failures, 0), failing_since, problem, last_error) IN (0, 4))
) WITH (fillfactor = 70);

COMMENT ON TABLE remotes IS 'The upstream and polling state of each followed repository. Every poll updates its row, so only the key is indexed.';
COMMENT ON COLUMN remotes.repository_id IS 'The mirror. Its origin is hosted.';
COMMENT ON COLUMN remotes.url IS 'The URL to fetch from, without credentials; the default clone URL in payloads.';
COMMENT ON COLUMN remotes.web_url IS 'The default web URL in payloads, derived from url.';
COMMENT ON COLUMN remotes.ssh_url IS 'The default SSH URL in payloads, derived from url.';
COMMENT ON COLUMN remotes.username IS 'The user name sent with an HTTP token. NULL: the default.';
COMMENT ON COLUMN remotes.known_hosts IS 'The trusted SSH host keys.';
COMMENT ON COLUMN remotes.ca_certificates IS 'The trusted certificate authorities, as PEM. NULL: those of the system.';
COMMENT ON COLUMN remotes.allow_private IS 'Whether the host may resolve to a loopback or private address.';
COMMENT ON COLUMN remotes.interval_s IS 'The time between polls.';
COMMENT ON COLUMN remotes.paused IS 'Whether polling is suspended.';
COMMENT ON COLUMN remotes.next_poll_at IS 'When a poll is due. It advances only after a poll, so an interrupted one is repeated.';
COMMENT ON COLUMN remotes.signals IS 'Pending requests for an immediate poll. A poll subtracts only those that preceded it.';
COMMENT ON COLUMN remotes.last_hook_at IS 'When the last valid inbound webhook arrived.';
COMMENT ON COLUMN remotes.last_poll_at IS 'When the last poll finished.';
COMMENT ON COLUMN remotes.last_success_at IS 'When the mirror was last known to match the upstream.';
COMMENT ON COLUMN remotes.failures IS 'The number of consecutive failed polls.';
COMMENT ON COLUMN remotes.failing_since IS 'When the first of them finished.';
COMMENT ON COLUMN remotes.problem IS 'The class of the last failure. NULL after a success.';
COMMENT ON COLUMN remotes.last_error IS 'The description of the last failure. NULL after a success.';

CREATE TABLE remote_secrets (
    repository_id uuid REFERENCES remotes ON DELETE CASCADE,
    kind text CHECK (kind IN ('credential', 'hook')),
    secret text NOT NULL CHECK (secret <> ''),
    PRIMARY KEY (repository_id, kind)
);

COMMENT ON TABLE remote_secrets IS 'The secrets of followed repositories.';
COMMENT ON COLUMN remote_secrets.repository_id IS 'The followed repository.';
COMMENT ON COLUMN remote_secrets.kind IS 'credential: the HTTP token or SSH private key. hook: verifies inbound webhooks.';
COMMENT ON COLUMN remote_secrets.secret IS 'The value.';

ALTER TABLE alerts DROP CONSTRAINT alerts_kind_check, ADD CONSTRAINT alerts_kind_check CHECK (kind IN (
    'storage_unavailable', 'repository_unavailable', 'repository_held', 'refs_unreadable', 'refs_set_aside',
    'dead_letters', 'endpoint_gone', 'circuit_open', 'oldest_pending', 'workers_away', 'worker_stuck', 'drift',
    'remote_unreachable', 'remote_rejected', 'remote_refs_missing'
));
