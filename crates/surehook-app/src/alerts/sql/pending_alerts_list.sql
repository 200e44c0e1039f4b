-- Lists up to 500 pending alerts of a chat or a pager, from the start of each lane.
--
-- $1  The endpoint.
--
-- Returns a `PendingAlert` for each, by lane and position. Each LIMIT keeps its lateral join an index lookup.
SELECT l.lane_id, l.epoch, d.seq, e.format, v.payload,
       d.seq = l.done_seq + 1 AND l.last_error IS NOT NULL AND e.state = 'active' AS is_failing,
       -- A redelivery may have been accepted the first time.
       (d.replay OR d.has_new_id OR d.seq <= l.uncertain_seq OR (d.seq = l.done_seq + 1 AND l.may_have_arrived)) IS TRUE
       AS may_have_arrived
  FROM endpoints AS e
 -- A lane that is blocked by a dead letter waits for an operator.
 CROSS JOIN LATERAL (SELECT lane_id, epoch, done_seq, last_error, may_have_arrived, uncertain_seq FROM outbox_lanes
                      WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL AND ready_at < 'infinity'
                        AND owner IS NULL
                      ORDER BY ready_at DESC LIMIT 100) AS l
 CROSS JOIN LATERAL (SELECT seq, event_id, event_created_at, replay, has_new_id FROM outbox_deliveries
                      WHERE lane_id = l.lane_id AND seq > l.done_seq ORDER BY seq LIMIT 200) AS d
 CROSS JOIN LATERAL (SELECT event_type, payload FROM outbox_events
                      WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS v
 -- At an unordered endpoint, a trigger and its resolve have separate lanes, which cannot be changed together.
 WHERE e.endpoint_id = $1 AND e.format IN ('slack', 'pagerduty') AND e.ordered
   AND v.event_type IN ('surehook.alert', 'surehook.alert.follow_up', 'surehook.alert.update')
 ORDER BY l.lane_id, d.seq LIMIT 500
