-- Prepares the database of a running server for long_run.py: the endpoints, and old history in the lanes that the run uses.
--
-- The history has partitions of its own. They reach the default retention period of 30 days :expires_in_s seconds from now.
SET jit = off;

INSERT INTO endpoints (name, event_types, url, secret, allow_private, retry_max_delay_ms)
SELECT 'endpoint-' || n, ARRAY['endpoint-' || n], format('http://127.0.0.%s:%s/', n + 1, :port), 'secret', true, :retry_max_delay_ms
  FROM generate_series(0, :endpoints - 1) AS n;

SELECT now() - interval '30 days' + :expires_in_s * interval '1 second' AS ends_at \gset

SELECT format('CREATE TABLE %I PARTITION OF %I FOR VALUES FROM (%L) TO (%L) WITH (autovacuum_vacuum_insert_threshold = -1)',
              parent || '_expiring', parent, :'ends_at'::timestamptz - interval '7 days', :'ends_at')
  FROM unnest('{outbox_events,outbox_bodies,outbox_deliveries,outbox_attempts}'::text[]) AS parent \gexec

WITH lanes AS (
    INSERT INTO outbox_lanes (endpoint_id, ordering_key, last_seq, done_seq)
    SELECT endpoint_id, 'lane-' || n, :per_lane, :per_lane
      FROM generate_series(0, :lanes - 1) AS n JOIN endpoints ON name = 'endpoint-' || n % :endpoints
    RETURNING endpoint_id, ordering_key, lane_id
)
INSERT INTO outbox_lane_keys (endpoint_id, ordering_key, lane_id) SELECT * FROM lanes;

CREATE TEMPORARY TABLE history AS
SELECT lane_id, ordering_key, name AS event_type, seq, outbox_uuid_v7() AS event_id, outbox_uuid_v7() AS delivery_id,
       :'ends_at'::timestamptz - interval '6 days' * (1 - (seq - 1.0) / :per_lane) AS at
  FROM generate_series(1, :per_lane) AS seq, outbox_lanes JOIN endpoints USING (endpoint_id)
 WHERE name LIKE 'endpoint-%' ORDER BY seq, lane_id;

INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, created_at, payload)
SELECT event_id, event_type, ordering_key, ordering_key, ordering_key, at,
       convert_to(format('{"text": "%s"}', repeat('x', :payload_bytes - 12)), 'UTF8')
  FROM history;

INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, created_at)
SELECT lane_id, seq, delivery_id, event_id, at, event_type, ordering_key, at FROM history;

INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, started_at, duration_ms, created_at)
SELECT lane_id, seq, 1, delivery_id, 'success', 'published', 204, at, 1, at FROM history;

DROP TABLE history;
VACUUM ANALYZE outbox_events_expiring, outbox_deliveries_expiring, outbox_attempts_expiring;
CHECKPOINT;
