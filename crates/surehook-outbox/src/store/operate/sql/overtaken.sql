-- Counts the events that are sent again after a newer event of their lane.
--
-- {RESENT}  A query for their `lane_id`, `event_id` and `event_created_at`, and the position `before_seq` below which the
--           lane's deliveries precede them.
-- {SEARCH}  The order in which a lane is searched. The search ends at the first event that overtakes any of them.
--
-- Events are compared by their time and position. One that has expired has the position 0.
WITH resent AS MATERIALIZED (
    SELECT r.lane_id, r.before_seq, r.event_created_at AS at, coalesce(e.position_in_call, 0) AS position
      FROM ({RESENT}) AS r
      LEFT JOIN LATERAL (SELECT position_in_call FROM outbox_events
                          WHERE event_id = r.event_id AND created_at = r.event_created_at LIMIT 1) AS e ON true
), lanes AS (
    -- Each lane is searched once, however many of its events are sent again.
    SELECT lane_id, before_seq, array_agg(at ORDER BY at, position) AS times,
           array_agg(position ORDER BY at, position) AS positions
      FROM resent GROUP BY lane_id, before_seq
)
SELECT count(*)
  FROM lanes AS l,
       LATERAL (SELECT d.event_created_at AS at, e.position_in_call AS position
                  -- OFFSET 0 sorts first, so that few deliveries are examined.
                  FROM (SELECT seq, event_id, event_created_at FROM outbox_deliveries
                         WHERE lane_id = l.lane_id AND seq < l.before_seq
                           AND created_at >= l.times[1] AND event_created_at >= l.times[1]
                         ORDER BY {SEARCH} OFFSET 0) AS d,
                       LATERAL (SELECT position_in_call FROM outbox_events
                                 WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
                 WHERE (d.event_created_at, e.position_in_call) > (l.times[1], l.positions[1])
                   -- It is pending or was delivered. A dead letter or a skipped delivery overtakes nothing.
                   AND (d.seq > (SELECT done_seq FROM outbox_lanes WHERE lane_id = l.lane_id ORDER BY turn DESC LIMIT 1)
                        OR (SELECT true FROM outbox_attempts
                             WHERE lane_id = l.lane_id AND seq = d.seq AND ends = 'published' LIMIT 1))
                 LIMIT 1) AS newer,
       LATERAL (SELECT FROM unnest(l.times, l.positions) AS own (at, position)
                 WHERE (own.at, own.position) < (newer.at, newer.position) OFFSET 0) AS overtaken
