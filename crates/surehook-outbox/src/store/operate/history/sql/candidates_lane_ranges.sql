-- The lanes that can hold the selected deliveries, each with the positions that can match.
--
-- $6  The selected aggregates, or NULL for all.
--
-- {LANE_IDS}   The lanes of the selected endpoints that can have the selected status.
-- {AFTER_SEQ}  The exclusive start of the positions in lane `l` that can have that status.
-- {LAST_SEQ}   Their inclusive end.
SELECT l.lane_id, {AFTER_SEQ} AS after_seq, {LAST_SEQ} AS last_seq
  FROM ({LANE_IDS}) AS k,
       -- The order by `turn` makes outbox_lanes_turn start at the lane's newest row version.
       LATERAL (SELECT lane_id, ordering_key, done_seq, last_seq FROM outbox_lanes
                 WHERE lane_id = k.lane_id ORDER BY turn DESC LIMIT 1) AS l
 -- Leave out the default lane of another aggregate, unless some event names that aggregate as its ordering key. The
 -- index outbox_events_by_key has such events.
 WHERE $6::text[] IS NULL OR l.ordering_key = ANY ($6)
    OR l.ordering_key <> (SELECT d.aggregate_id FROM outbox_deliveries AS d WHERE d.lane_id = l.lane_id LIMIT 1)
    OR (SELECT true FROM outbox_events AS e
         WHERE e.ordering_key = l.ordering_key AND e.ordering_key <> e.aggregate_id LIMIT 1)
