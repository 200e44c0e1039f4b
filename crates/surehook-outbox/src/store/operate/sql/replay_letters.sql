-- Reads dead letters with the state of their endpoints and lanes.
--
-- $1  Their ids.
--
-- {BLOCKS_LANE}  Whether the dead letter `q` blocks its lane (dismiss.rs).
--
-- Returns rows of Letter, in the order of the ids. Each LIMIT 1 keeps its subquery a lookup.
SELECT asked.delivery_id, q.endpoint_id, q.ordering_key, q.event_id, q.event_created_at, q.state, q.replaced_by,
       q.has_body, CASE WHEN lane.ready_at = 'infinity' THEN {BLOCKS_LANE} ELSE false END AS blocks_lane,
       (SELECT state = 'removed' FROM endpoints WHERE endpoint_id = q.endpoint_id) IS NOT FALSE AS is_endpoint_removed,
       coalesce(lane.lane_id, 0) AS lane_id, coalesce(lane.last_seq, 0) AS last_seq, coalesce(lane.done_seq, 0) AS done_seq
  FROM unnest($1::uuid[]) WITH ORDINALITY AS asked (delivery_id, nth)
 CROSS JOIN LATERAL (SELECT endpoint_id, ordering_key, event_id, event_created_at, state, replaced_by, lane_id, seq,
                            body IS NOT NULL AS has_body
                       FROM outbox_dlq WHERE delivery_id = asked.delivery_id LIMIT 1) AS q
  LEFT JOIN LATERAL (SELECT lane_id, last_seq, done_seq, ready_at FROM outbox_lanes
                      WHERE lane_id = (SELECT lane_id FROM outbox_lane_keys
                                        WHERE endpoint_id = q.endpoint_id AND ordering_key = q.ordering_key)
                      LIMIT 1) AS lane ON true
 ORDER BY asked.nth
