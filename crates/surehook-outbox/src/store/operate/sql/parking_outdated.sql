-- Finds the pending pushes in an aggregate's parked lanes that a newer push to their ref outdates.
--
-- $1  The aggregate.
--
-- {REF}               The exact ref of push `e`.
-- {COUNTED_DELIVERY}  The delivery by which event `newer` outdates older ones at the endpoint of `own`, if it has one
--                     (rule_counted_delivery.sql).
--
-- Returns the lanes that have any, with their ascending `positions`.
WITH pending AS MATERIALIZED (
    -- 1. Read the deliveries that the backup had, and those of captures. An operator has asked for any other.
    SELECT l.lane_id, l.done_seq, l.endpoint_id, d.seq, d.event_id, d.event_created_at
      FROM outbox_lanes AS l
     CROSS JOIN LATERAL (SELECT seq, event_id, event_created_at FROM outbox_deliveries
                          WHERE lane_id = l.lane_id AND seq > l.done_seq
                            AND (seq <= l.parked_seq OR created_at = event_created_at) OFFSET 0) AS d
     WHERE l.parked_for = $1 AND l.ready_at = 'infinity'
), push AS MATERIALIZED (
    -- 2. Parse each push once, from the oldest of them on.
    SELECT e.event_id, e.created_at AS queued_since, e.position_in_call, {REF} AS ref
      FROM outbox_events AS e
     WHERE e.aggregate_id = $1 AND e.event_type = 'RepositoryPushed'
       AND e.created_at >= (SELECT min(event_created_at) FROM pending)
), outdated AS MATERIALIZED (
    -- 3. Keep those that are followed by a push to their ref which counts at the endpoint.
    SELECT endpoint_id, event_id
      FROM (SELECT own.endpoint_id, newer.event_id,
                   count(counted.delivery_id) OVER (
                       PARTITION BY own.endpoint_id, newer.ref
                       ORDER BY newer.queued_since DESC, newer.position_in_call DESC
                       GROUPS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS later_pushes
              FROM (SELECT DISTINCT endpoint_id FROM pending) AS own CROSS JOIN push AS newer
              LEFT JOIN LATERAL ({COUNTED_DELIVERY}) AS counted ON true
             WHERE newer.ref IS NOT NULL) AS compared
     WHERE later_pushes > 0
)
-- IS TRUE keeps the subquery a hash table. A restored database has no statistics, so a join could be a nested loop.
SELECT lane_id, done_seq, array_agg(seq ORDER BY seq) AS positions
  FROM pending
 WHERE ((endpoint_id, event_id) IN (SELECT endpoint_id, event_id FROM outdated)) IS TRUE
 GROUP BY lane_id, done_seq
 ORDER BY lane_id
