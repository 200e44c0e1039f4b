-- Stores dead letters for the deliveries that a lane has just passed without sending them.
--
-- $1                The lane.
-- $2                Its `done_seq` before that.
-- $3, $4            The reason and the error.
-- {STORED_WEBHOOK}  The stored row of delivery `d`; see lanes/body_keys.rs.
WITH marked AS (
    -- The restore has lost the record of any that arrived, so a 409 to their replay counts as a duplicate.
    UPDATE outbox_deliveries SET may_be_received = true
     WHERE lane_id = $1 AND seq > $2 AND seq <= (SELECT done_seq FROM outbox_lanes WHERE lane_id = $1)
)
INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type,
                        aggregate_id, aggregate_name, webhook_name, format, headers, body, reason, attempts,
                        last_error, lane_id, seq, event_created_at, failed_at, updated_at)
SELECT d.delivery_id, e.endpoint_id, e.name, e.url, l.ordering_key, d.event_id,
       coalesce(s.event_type, 'RepositoryPushed'), d.aggregate_id, coalesce(s.aggregate_name, ''), d.webhook_name,
       e.format, coalesce(s.headers, jsonb_build_object()), s.body,
       CASE WHEN s.body IS NULL THEN 'row_missing' ELSE $3::text END, a.attempt,
       $4, l.lane_id, d.seq, d.event_created_at, clock_timestamp(), clock_timestamp()
  FROM outbox_lanes AS l JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
 CROSS JOIN LATERAL (SELECT seq, delivery_id, event_id, event_created_at, aggregate_id, webhook_name, replay
                       FROM outbox_deliveries WHERE lane_id = l.lane_id AND seq > $2 AND seq <= l.done_seq OFFSET 0) AS d
 CROSS JOIN LATERAL (SELECT max(attempt) AS attempt FROM outbox_attempts WHERE lane_id = l.lane_id AND seq = d.seq) AS a
  LEFT JOIN LATERAL ({STORED_WEBHOOK}) AS s ON true
 WHERE l.lane_id = $1
-- A replay already has a dead letter.
ON CONFLICT (delivery_id) DO UPDATE
   SET state = 'dead', reason = excluded.reason, attempts = outbox_dlq.attempts + excluded.attempts, seq = excluded.seq,
       lane_id = excluded.lane_id, last_status_code = NULL, last_error = excluded.last_error, is_outdated = false,
       failed_at = excluded.failed_at, updated_at = excluded.updated_at
