-- Per-endpoint delivery options, and the facts that tell a duplicate's 409 from a busy receiver's.

ALTER TABLE endpoints
    ADD COLUMN url_credentials     text CHECK (octet_length(url_credentials) BETWEEN 1 AND 2048),
    ADD COLUMN ca_certificates     text CHECK (ca_certificates <> ''),
    ADD COLUMN accept_statuses     integer[] NOT NULL DEFAULT '{}'
        CHECK (200 <= ALL (accept_statuses) AND 599 >= ALL (accept_statuses) AND array_position(accept_statuses, NULL) IS NULL),
    ADD COLUMN signature_prefix    text CHECK (signature_prefix = 'sha256='),
    ADD COLUMN timeout_fixed       boolean NOT NULL DEFAULT false,
    ADD COLUMN adaptive_timeout_ms integer CHECK (adaptive_timeout_ms BETWEEN 100 AND 120000),
    ADD COLUMN slow_response_at    timestamptz;

COMMENT ON COLUMN endpoints.url_credentials IS 'The percent-encoded user:password of the URL, sent as Basic authentication. Kept out of url, which is displayed and copied.';
COMMENT ON COLUMN endpoints.ca_certificates IS 'PEM certificates trusted for this endpoint in addition to the system roots.';
COMMENT ON COLUMN endpoints.accept_statuses IS 'HTTP statuses that count as success in addition to 2xx.';
COMMENT ON COLUMN endpoints.signature_prefix IS 'Text sent before the digest in X-Signature.';
COMMENT ON COLUMN endpoints.timeout_fixed IS 'timeout_ms was set explicitly. The timeout adapts only if this is false and timeout_ms has its default.';
COMMENT ON COLUMN endpoints.adaptive_timeout_ms IS 'The timeout that workers have adapted to, in milliseconds. NULL: timeout_ms.';
COMMENT ON COLUMN endpoints.slow_response_at IS 'When a response last took longer than the default timeout.';
COMMENT ON COLUMN endpoints.conflict IS 'What a 409 response means. success: a duplicate. strike: a rejection. auto: a duplicate if the receiver says so or the delivery may have arrived before.';
COMMENT ON COLUMN outbox_attempts.outcome IS 'success: 2xx or an accepted status; conflict: 409 for a duplicate; strike: rejected; unanswered: no response; busy: a transient status such as 429 or 503; gone: 410; not_sent: no request was made.';

ALTER TABLE outbox_lanes ADD COLUMN uncertain_seq bigint;
COMMENT ON COLUMN outbox_lanes.uncertain_seq IS 'A worker that lost its claim may have sent deliveries up to this number without recording them.';

-- A dump is restored into new tables, often in another cluster; recovery and failover start a new timeline.
CREATE FUNCTION outbox_database_identity() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    RETURN concat_ws('/', 'outbox_lanes'::regclass::oid,
                     (SELECT system_identifier FROM pg_control_system()), (SELECT timeline_id FROM pg_control_checkpoint()));
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function THEN
    RETURN 'outbox_lanes'::regclass::oid::text;
END $$;
COMMENT ON FUNCTION outbox_database_identity() IS 'A value that changes when the database is restored or fails over.';

CREATE TABLE outbox_identity (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    identity  text NOT NULL,
    since     timestamptz NOT NULL,
    restored  boolean NOT NULL
);
COMMENT ON TABLE outbox_identity IS 'The last known identity of this database, for detecting a restore.';
COMMENT ON COLUMN outbox_identity.singleton IS 'Limits the table to one row.';
COMMENT ON COLUMN outbox_identity.identity IS 'The value of outbox_database_identity().';
COMMENT ON COLUMN outbox_identity.since IS 'When that value was first seen. Older deliveries may have been sent from another copy of the database.';
COMMENT ON COLUMN outbox_identity.restored IS 'The identity has changed at least once.';
INSERT INTO outbox_identity (identity, since, restored) VALUES (outbox_database_identity(), clock_timestamp(), false);

CREATE TABLE outbox_restored_aggregates (
    aggregate_id text PRIMARY KEY,
    detected_at  timestamptz NOT NULL,
    events       bigint NOT NULL CHECK (events > 0)
);
COMMENT ON TABLE outbox_restored_aggregates IS 'Aggregates whose producer enqueues events again because a restore lost them.';
COMMENT ON COLUMN outbox_restored_aggregates.aggregate_id IS 'The aggregate.';
COMMENT ON COLUMN outbox_restored_aggregates.detected_at IS 'When the producer noticed the loss.';
COMMENT ON COLUMN outbox_restored_aggregates.events IS 'How many events, counted from then, may have been delivered before.';
