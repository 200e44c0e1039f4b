-- Stores a failed delivery as a dead letter, with copies of everything that a replay needs.
--
-- $1                The delivery.
-- $2, $3, $15       The id, type and creation time of its event.
-- $4, $5            The id and name of the aggregate.
-- $6                The name of the webhook.
-- $7                Its headers, as JSON.
-- $8                Its body. If it is NULL, as for a large one, the stored row replaces $3, $5, $7 and $8.
-- $9                The limit that ended the delivery. The reason is `row_missing` instead if no body is found.
-- $10               The number of attempts.
-- $11, $12          The last HTTP status and error.
-- $13, $14          The lane, and the position in it.
-- {STORED_WEBHOOK}  The delivery's stored row; see body_keys.rs.
INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type,
                        aggregate_id, aggregate_name, webhook_name, format, headers, body, reason, attempts,
                        last_status_code, last_error, lane_id, seq, event_created_at, failed_at, updated_at)
SELECT $1, e.endpoint_id, e.name, e.url, l.ordering_key, $2, coalesce(s.event_type, $3), $4,
       coalesce(s.aggregate_name, $5), $6, e.format,
       -- The worker's copy of the headers is also replaced if the stored path was encrypted while the request was in
       -- flight.
       coalesce(s.headers, (
           SELECT b.headers FROM outbox_bodies AS b
            WHERE starts_with(($7::text)::jsonb ->> ':path', '/') AND starts_with(b.headers ->> ':path', 'encrypted:')
              AND (b.event_id, b.format, b.webhook_name, b.created_at) = ($2, e.format, $6, $15)), ($7::text)::jsonb),
       coalesce($8::bytea, s.body), CASE WHEN $8::bytea IS NULL AND s.body IS NULL THEN 'row_missing' ELSE $9::text END,
       $10, $11, $12, $13, $14, $15, clock_timestamp(), clock_timestamp()
  FROM outbox_lanes AS l JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
  -- OFFSET 0 keeps the condition inside, where it saves the search.
  LEFT JOIN LATERAL (SELECT w.event_type, w.aggregate_name, w.headers, w.body FROM ({STORED_WEBHOOK}) AS w
                      WHERE $8::bytea IS NULL OFFSET 0) AS s ON true
 WHERE l.lane_id = $13
-- A replay that fails again already has a dead letter.
ON CONFLICT (delivery_id) DO UPDATE
   SET state = 'dead', reason = excluded.reason, body = coalesce(outbox_dlq.body, excluded.body),
       headers = CASE WHEN outbox_dlq.body IS NULL THEN excluded.headers ELSE outbox_dlq.headers END,
       attempts = outbox_dlq.attempts + excluded.attempts, seq = excluded.seq,
       lane_id = excluded.lane_id, last_status_code = excluded.last_status_code, last_error = excluded.last_error,
       failed_at = excluded.failed_at, updated_at = excluded.updated_at
