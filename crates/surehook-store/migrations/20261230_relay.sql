-- The inbound webhooks of forge connections: their ids, for deduplication, and the recovery of missed ones on GitHub.

CREATE TABLE forge_hooks (
    connection_id uuid REFERENCES forges ON DELETE CASCADE,
    delivery_id text CHECK (octet_length(delivery_id) BETWEEN 1 AND 100),
    state text NOT NULL CHECK (state IN ('stored', 'missing', 'lost')),
    changed_at timestamptz NOT NULL DEFAULT now(),
    attempt_id bigint,
    sent_at timestamptz,
    requests integer NOT NULL DEFAULT 0 CHECK (requests >= 0),
    requested_at timestamptz,
    PRIMARY KEY (connection_id, delivery_id),
    CHECK (state = 'stored' OR num_nulls(attempt_id, sent_at) = 0),
    CHECK ((requests = 0) = (requested_at IS NULL))
);

CREATE INDEX forge_hooks_by_age ON forge_hooks (changed_at);
CREATE INDEX forge_hooks_not_stored ON forge_hooks (connection_id, sent_at) WHERE state <> 'stored';
CREATE INDEX forge_hooks_requested ON forge_hooks (connection_id, requested_at) WHERE requested_at IS NOT NULL;

COMMENT ON TABLE forge_hooks IS 'The webhooks that a forge is known to have sent. Bodies are in outbox_events.';
COMMENT ON COLUMN forge_hooks.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_hooks.delivery_id IS 'The id that the forge sent, or a hash of the request if it sent none.';
COMMENT ON COLUMN forge_hooks.state IS 'stored: committed with its event, if it has one. missing: GitHub lists it, but it has not arrived. lost: GitHub can no longer send it.';
COMMENT ON COLUMN forge_hooks.changed_at IS 'When it reached that state. The row expires with the retention period, but after two weeks at the earliest.';
COMMENT ON COLUMN forge_hooks.attempt_id IS 'GitHub''s id of the attempt to repeat.';
COMMENT ON COLUMN forge_hooks.sent_at IS 'The time of that attempt, by GitHub''s clock.';
COMMENT ON COLUMN forge_hooks.requests IS 'The number of requests for a redelivery.';
COMMENT ON COLUMN forge_hooks.requested_at IS 'The time of the last of them.';

CREATE TABLE forge_recovery (
    connection_id uuid PRIMARY KEY REFERENCES forges ON DELETE CASCADE,
    started_at timestamptz NOT NULL DEFAULT now(),
    hook_id bigint,
    repointed_at timestamptz,
    listed_until timestamptz NOT NULL,
    page_cursor text,
    page_until timestamptz,
    gap_since timestamptz,
    gap_found_at timestamptz,
    failures integer NOT NULL DEFAULT 0,
    last_error text,
    CHECK ((page_cursor IS NULL) = (page_until IS NULL)),
    CHECK ((gap_since IS NULL) = (gap_found_at IS NULL)),
    CHECK ((failures = 0) = (last_error IS NULL))
) WITH (fillfactor = 70);

COMMENT ON TABLE forge_recovery IS 'The position of each GitHub connection in the deliveries of its webhook, and the last period in which a connection may have lost some.';
COMMENT ON COLUMN forge_recovery.connection_id IS 'The connection.';
COMMENT ON COLUMN forge_recovery.started_at IS 'When a server last started a run.';
COMMENT ON COLUMN forge_recovery.hook_id IS 'GitHub''s id of the webhook. NULL: none has been found yet.';
COMMENT ON COLUMN forge_recovery.repointed_at IS 'If the webhook is older than the connection, a time by which it had the hook URL. Earlier deliveries may have gone elsewhere.';
COMMENT ON COLUMN forge_recovery.listed_until IS 'Every delivery before this time, by GitHub''s clock, has a row in forge_hooks. On other forges: when a server last accepted webhooks.';
COMMENT ON COLUMN forge_recovery.page_cursor IS 'The next page of an unfinished listing.';
COMMENT ON COLUMN forge_recovery.page_until IS 'The value of listed_until after that listing.';
COMMENT ON COLUMN forge_recovery.gap_since IS 'The start of the last period whose deliveries expired before they were listed. On other forges: in which no server accepted webhooks.';
COMMENT ON COLUMN forge_recovery.gap_found_at IS 'When that was noticed, which is its end.';
COMMENT ON COLUMN forge_recovery.failures IS 'The number of consecutive failed runs.';
COMMENT ON COLUMN forge_recovery.last_error IS 'The cause of the last of them.';
