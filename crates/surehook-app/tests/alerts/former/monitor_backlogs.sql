-- Sums up the undelivered work of some endpoints.
--
-- $1  The endpoints.
--
-- Returns one `Backlog` for each, in the same order. `oldest_pending_at` considers only the 10,000 lanes due first.
WITH staged AS MATERIALIZED (
    -- The events that await fan-out. Each type and aggregate is matched once, for all endpoints. `staged_id > 0` only
    -- allows a scan of the primary key, because the caller may have disabled sequential scans.
    SELECT m.endpoint_id, sum(s.events) AS events, min(s.since) AS since
      FROM (SELECT event_type, aggregate_id, aggregate_name, count(*) AS events, min(staged_at) AS since
              FROM outbox_staged_events WHERE staged_id > 0 GROUP BY 1, 2, 3) AS s,
           outbox_matching_endpoints(s.event_type, s.aggregate_id, s.aggregate_name) AS m
     GROUP BY 1
)
SELECT (coalesce(lanes.queued, 0) + coalesce(staged.events, 0))::bigint AS pending,
       lanes.lanes_with_work, lanes.lanes_failing, lanes.lanes_blocked, lanes.next_try_at,
       failing.last_error, failing.last_error_at, dead.last_dead_error, dead.last_dead_at,
       least(heads.since, staged.since) AS oldest_pending_at,
       -- Counting `cause` selects the index outbox_dlq_counts.
       (SELECT count(cause) FROM outbox_dlq WHERE endpoint_id = p.id AND state = 'dead') AS dead_letters,
       (SELECT count(*) FROM outbox_lanes WHERE endpoint_id = p.id AND held_since IS NOT NULL) AS lanes_held
  FROM unnest($1::uuid[]) WITH ORDINALITY AS p (id, n)
  LEFT JOIN staged ON staged.endpoint_id = p.id
 CROSS JOIN LATERAL (
           SELECT sum(last_seq - done_seq) AS queued, count(*) AS lanes_with_work, count(last_error) AS lanes_failing,
                  count(*) FILTER (WHERE ready_at = 'infinity' AND parked_for IS NULL) AS lanes_blocked,
                  min(ready_at) FILTER (WHERE attempts > 0 AND owner IS NULL AND ready_at < 'infinity') AS next_try_at
             FROM outbox_lanes WHERE endpoint_id = p.id AND ready_at IS NOT NULL) AS lanes
 CROSS JOIN LATERAL (
           SELECT outbox_oldest_head(array_agg(lane_id), array_agg(done_seq)) AS since
             FROM (SELECT lane_id, done_seq FROM outbox_lanes WHERE endpoint_id = p.id AND ready_at IS NOT NULL
                    ORDER BY ready_at LIMIT 10000) AS l) AS heads
  LEFT JOIN LATERAL (
           SELECT last_error, updated_at AS last_error_at FROM outbox_lanes
            WHERE endpoint_id = p.id AND ready_at IS NOT NULL AND last_error IS NOT NULL
            ORDER BY updated_at DESC LIMIT 1) AS failing ON true
  LEFT JOIN LATERAL (
           SELECT coalesce(last_error, reason) AS last_dead_error, failed_at AS last_dead_at FROM outbox_dlq
            -- An equality would allow a scan of all dead letters by time, which is slow for an endpoint that has none.
            WHERE endpoint_id BETWEEN p.id AND p.id AND state = 'dead'
            ORDER BY endpoint_id DESC, failed_at DESC LIMIT 1) AS dead ON true
 ORDER BY p.n
