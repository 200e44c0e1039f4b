-- Lists the pending deliveries of an owned endpoint whose events are neither its owner's nor in its scopes.
--
-- $1  The endpoint.
-- $2  Its owner.
-- $3  Its lanes, which the caller has locked.
--
-- {IS_FOREIGN}  Whether `e` is such an event.
--
-- Returns the `lane_id`, `done_seq` and ascending `positions` of each lane that has any.
SELECT l.lane_id, l.done_seq, array_agg(d.seq ORDER BY d.seq) AS positions
  FROM outbox_lanes AS l
 -- OFFSET 0 and LIMIT 1 keep these joins index lookups for each lane and delivery.
 CROSS JOIN LATERAL (SELECT seq, event_id, event_created_at FROM outbox_deliveries
                      WHERE lane_id = l.lane_id AND seq > l.done_seq OFFSET 0) AS d
 CROSS JOIN LATERAL (SELECT event_type, aggregate_id, aggregate_name FROM outbox_events
                      WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
 WHERE l.lane_id = ANY ($3::bigint[]) AND {IS_FOREIGN}
 GROUP BY l.lane_id, l.done_seq
