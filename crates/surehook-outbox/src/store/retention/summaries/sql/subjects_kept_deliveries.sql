-- A query for the kept deliveries of the events from $1 to $2. A pending one can still become a dead letter, or outdate one.
--
-- {IS_KEPT}  subjects_is_kept.sql
SELECT DISTINCT l.endpoint_id, e.event_id, e.created_at AS event_created_at
  FROM outbox_events AS e
 CROSS JOIN LATERAL (SELECT lane_id, seq, delivery_id FROM outbox_deliveries
                      WHERE event_id = e.event_id AND created_at >= e.created_at OFFSET 0) AS d
 CROSS JOIN LATERAL (SELECT endpoint_id, done_seq, updated_at FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1) AS l
 -- The position selects the index outbox_events_by_time.
 WHERE e.position_in_call >= 0 AND e.created_at >= $1 AND e.created_at < $2 AND {IS_KEPT}
