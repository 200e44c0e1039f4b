-- Lists an endpoint's dead letters in the order of their events.
--
-- $1  The endpoint.
-- $2  Whether to include those that an operator has skipped.
--
-- `is_sent_in_order` is true if a letter's replay will arrive before the pending deliveries of newer events. For that,
-- they must share a lane that catch_up_sort_lanes.sql sorts, and whose head has not arrived yet.
SELECT q.delivery_id,
       (SELECT q.ordering_key <> q.event_id::text AND l.ready_at < 'infinity' AND l.owner IS NULL
               AND NOT l.may_have_arrived
          FROM outbox_lanes AS l WHERE l.lane_id = q.lane_id) IS TRUE AS is_sent_in_order
  FROM outbox_dlq AS q
 WHERE q.endpoint_id = $1 AND q.state = 'dead' AND ($2 OR q.replays_at_skip IS DISTINCT FROM q.replays)
 ORDER BY q.event_created_at,
          (SELECT position_in_call FROM outbox_events
            WHERE event_id = q.event_id AND created_at = q.event_created_at LIMIT 1),
          q.seq
