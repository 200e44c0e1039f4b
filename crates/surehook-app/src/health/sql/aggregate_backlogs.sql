-- Sums up the pending deliveries and dead letters of some aggregates.
--
-- $1  The ids of the aggregates.
--
-- Returns a row for each aggregate and endpoint that has either. Removed endpoints are left out.
WITH waiting AS (
    -- The first pending delivery of a lane, its head, shows which aggregate waits.
    SELECT head.aggregate_id, e.name AS endpoint, min(head.created_at) AS oldest_pending_at,
           count(l.last_error) AS lanes_failing,
           count(*) FILTER (WHERE l.ready_at = 'infinity' AND l.parked_for IS NULL) AS lanes_blocked
      FROM endpoints AS e
     CROSS JOIN LATERAL (
               -- At most 2,000 lanes of each endpoint are read. Those that are due last are blocked or backing off.
               SELECT lane_id, done_seq, last_error, ready_at, parked_for FROM outbox_lanes
                WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL
                  -- The key is the aggregate's id, except at an unordered endpoint and for a relayed event.
                  AND (NOT e.ordered OR ordering_key = ANY ($1::text[]) OR ordering_key LIKE '%/%')
                ORDER BY ready_at DESC LIMIT 2000) AS l
     CROSS JOIN LATERAL (
               -- LIMIT 1 forces one lookup per lane.
               SELECT aggregate_id, created_at FROM outbox_deliveries
                WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS head
     WHERE e.state <> 'removed' AND head.aggregate_id = ANY ($1)
     GROUP BY 1, 2
), letters AS (
    -- The number of dead letters that are not outdated, and the lane and position of the newest.
    SELECT aggregate_id, endpoint_id, count(*) AS dead_letters, max(failed_at) AS failed_at,
           (array_agg(lane_id ORDER BY failed_at DESC, seq DESC))[1] AS lane_id,
           (array_agg(seq ORDER BY failed_at DESC, seq DESC))[1] AS seq
      FROM outbox_dlq
     WHERE aggregate_id = ANY ($1) AND state = 'dead' AND NOT is_outdated
     GROUP BY 1, 2
), dead AS (
    -- Whether nothing has followed the newest dead letter: in its lane or, without an ordered lane, at its endpoint.
    -- The order by `turn` finds the live version of the lane's row first.
    SELECT q.aggregate_id, e.name AS endpoint, q.dead_letters,
           coalesce((SELECT done_seq <= q.seq FROM outbox_lanes WHERE e.ordered AND lane_id = q.lane_id
                      ORDER BY turn DESC LIMIT 1),
                    (SELECT last_success_at < q.failed_at FROM endpoint_successes WHERE endpoint_id = q.endpoint_id),
                    true) AS ends_in_dead_letter
      FROM letters AS q JOIN endpoints AS e USING (endpoint_id)
     WHERE e.state <> 'removed'
)
SELECT aggregate_id, endpoint, min(oldest_pending_at) AS oldest_pending_at, max(lanes_failing) AS lanes_failing,
       max(lanes_blocked) AS lanes_blocked, sum(dead_letters)::bigint AS dead_letters,
       bool_or(ends_in_dead_letter) AS ends_in_dead_letter
  FROM (SELECT aggregate_id, endpoint, oldest_pending_at, lanes_failing, lanes_blocked, 0 AS dead_letters,
               false AS ends_in_dead_letter
          FROM waiting
         UNION ALL
        SELECT aggregate_id, endpoint, NULL, 0, 0, dead_letters, ends_in_dead_letter FROM dead) AS both_kinds
 GROUP BY 1, 2
 ORDER BY 1, 2
