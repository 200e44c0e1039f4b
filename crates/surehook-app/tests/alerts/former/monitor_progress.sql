-- Measures whether the outbox as a whole keeps up, as one row of `Progress`.
WITH waiting AS (
    -- A sample of the lanes with work. Endpoints with an owner have their own, so that their backlogs hide no other.
    (SELECT l.lane_id, l.done_seq, l.last_seq, l.ready_at, e.owner FROM outbox_lanes AS l
       JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
      WHERE l.ready_at IS NOT NULL AND e.state = 'active' AND e.owner IS NULL LIMIT 10000)
    UNION ALL
    (SELECT l.lane_id, l.done_seq, l.last_seq, l.ready_at, e.owner FROM outbox_lanes AS l
       JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
      WHERE l.ready_at IS NOT NULL AND e.state = 'active' AND e.owner IS NOT NULL LIMIT 10000)
), staged AS (
    -- The oldest events that await fan-out.
    SELECT count(*) AS events, min(staged_at) AS since
      FROM (SELECT staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 10000) AS s
), heads AS (
    -- Endpoints with an owner do not count toward the age.
    SELECT outbox_oldest_head(array_agg(lane_id), array_agg(done_seq)) AS since FROM waiting WHERE owner IS NULL
)
SELECT clock_timestamp() AS now,
       (SELECT coalesce(sum(last_seq - done_seq), 0)::bigint FROM waiting) + staged.events AS pending,
       coalesce(extract(epoch FROM clock_timestamp() - least(heads.since, staged.since)),
                0)::float8 AS oldest_pending_age_s,
       -- 'infinity' makes this false instead of NULL if there is no work.
       least((SELECT min(ready_at) FROM waiting), staged.since, 'infinity') < clock_timestamp() - interval '30 seconds'
         AND NOT EXISTS (SELECT FROM outbox_workers
                          WHERE heartbeat_at > clock_timestamp() - interval '30 seconds') AS is_work_without_workers
  FROM staged, heads
