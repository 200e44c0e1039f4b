-- Appends dead letters to their lanes, which the caller has locked.
--
-- $1 to $3  The dead letters, and the lane and position of each.
WITH added (delivery_id, lane_id, seq) AS (
    SELECT unnest($1::uuid[]), unnest($2::bigint[]), unnest($3::bigint[])
), extended AS (
    -- Advance the ends of the lanes, and make idle lanes due.
    UPDATE outbox_lanes AS l SET last_seq = ends.seq, ready_at = coalesce(l.ready_at, clock_timestamp())
      FROM (SELECT lane_id, max(seq) AS seq FROM added GROUP BY lane_id) AS ends
     WHERE l.lane_id = ends.lane_id
)
INSERT INTO outbox_deliveries
       (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, replay, created_at)
SELECT added.lane_id, added.seq, added.delivery_id, q.event_id, q.event_created_at, q.webhook_name, q.aggregate_id,
       true, (SELECT clock_timestamp())
  FROM added,
       -- LIMIT 1 keeps this a lookup.
       LATERAL (SELECT event_id, event_created_at, webhook_name, aggregate_id FROM outbox_dlq
                 WHERE delivery_id = added.delivery_id LIMIT 1) AS q
