-- Stores a failed delivery as a dead letter, with copies of everything that a replay needs.
--
-- $1             The delivery.
-- $2, $3, $15    The id, type and creation time of its event.
-- $4, $5         The id and name of the aggregate.
-- $6             The name of the webhook.
-- $7             Its headers, as JSON.
-- $8             Its body. NULL for a large one, which is copied inside the database.
-- $9             The limit that ended the delivery. The reason is `row_missing` instead if no body is found.
-- $10            The number of attempts.
-- $11, $12       The last HTTP status and error.
-- $13, $14       The lane, and the position in it.
-- {STORED_BODY}  The delivery's body in the database; see bodies.rs.
INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type,
                        aggregate_id, aggregate_name, webhook_name, format, headers, body, reason, attempts,
                        last_status_code, last_error, lane_id, seq, event_created_at, failed_at, updated_at)
SELECT $1, e.endpoint_id, e.name, e.url, l.ordering_key, $2, $3, $4, $5, $6, e.format,
       -- The worker's copy of a rendered path is replaced if the stored one was encrypted while the request was in
       -- flight.
       ($7::text)::jsonb || coalesce((
           SELECT jsonb_build_object(':path', b.headers -> ':path') FROM outbox_bodies AS b
            WHERE starts_with(($7::text)::jsonb ->> ':path', '/') AND starts_with(b.headers ->> ':path', 'encrypted:')
              AND (b.event_id, b.format, b.webhook_name, b.created_at) = ($2, e.format, $6, $15)), '{}'),
       s.body, CASE WHEN s.body IS NULL THEN 'row_missing' ELSE $9::text END,
       $10, $11, $12, $13, $14, $15, clock_timestamp(), clock_timestamp()
  FROM outbox_lanes AS l JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
 -- OFFSET 0 reads the body once for its two uses.
 CROSS JOIN LATERAL (SELECT coalesce($8::bytea, {STORED_BODY}) AS body OFFSET 0) AS s
 WHERE l.lane_id = $13
-- A replay that fails again already has a dead letter.
ON CONFLICT (delivery_id) DO UPDATE
   SET state = 'dead', reason = excluded.reason, body = coalesce(outbox_dlq.body, excluded.body),
       attempts = outbox_dlq.attempts + excluded.attempts, seq = excluded.seq,
       lane_id = excluded.lane_id, last_status_code = excluded.last_status_code, last_error = excluded.last_error,
       failed_at = excluded.failed_at, updated_at = excluded.updated_at
