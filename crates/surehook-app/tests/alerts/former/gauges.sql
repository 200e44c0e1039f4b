-- Reads the outbox's gauges. The outer query aggregates the lanes that have work, and subqueries read the rest.
--
-- Returns one row with the fields of Gauges, and three ages in seconds: of the oldest event that awaits fan-out, of the
-- oldest pending delivery, and of the most overdue lane. Alert rules use the last two, `lanes_blocked` and
-- `dead_letters`, which therefore leave out the endpoints with an owner.
SELECT coalesce(sum(l.last_seq - l.done_seq), 0)::bigint + (SELECT count(*) FROM outbox_staged_events) AS pending,
       count(*) AS lanes_with_work,
       coalesce(extract(epoch FROM clock_timestamp()
                        - (SELECT staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 1)),
                0)::float8 AS oldest_staged,
       -- A sample: the heads of each endpoint's first and last 100 lanes in the index outbox_lanes_ready. Those are the
       -- most overdue ones, and those that are blocked or back off longest.
       (SELECT coalesce(extract(epoch FROM clock_timestamp() - min(h.created_at)), 0)::float8
          FROM (SELECT DISTINCT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL) AS w
          JOIN endpoints AS p ON p.endpoint_id = w.endpoint_id AND p.owner IS NULL
         CROSS JOIN LATERAL ((SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                               WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL
                               ORDER BY x.ready_at LIMIT 100)
                              UNION
                             (SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                               WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL
                               ORDER BY x.ready_at DESC LIMIT 100)) AS o
         CROSS JOIN LATERAL (SELECT d.created_at FROM outbox_deliveries AS d
                              WHERE d.lane_id = o.lane_id AND d.seq = o.done_seq + 1 LIMIT 1) AS h) AS oldest,
       count(*) FILTER (WHERE l.ready_at <= clock_timestamp() AND e.state = 'active') AS lanes_due,
       coalesce(extract(epoch FROM clock_timestamp() - min(l.ready_at)
                        FILTER (WHERE e.state = 'active' AND e.owner IS NULL AND l.ready_at <= clock_timestamp())),
                0)::float8 AS oldest_due,
       count(*) FILTER (WHERE l.ready_at = 'infinity' AND l.parked_for IS NULL AND e.owner IS NULL) AS lanes_blocked,
       (SELECT count(*) FROM outbox_dlq AS q WHERE state = 'dead'
           AND NOT EXISTS (SELECT FROM endpoints AS p
                            WHERE p.endpoint_id = q.endpoint_id AND p.owner IS NOT NULL)) AS dead_letters,
       (SELECT count(*) FROM endpoints WHERE state = 'paused') AS endpoints_paused,
       (SELECT count(*) FROM outbox_workers WHERE heartbeat_at > now() - interval '10 seconds') AS workers_alive,
       -- A lost worker counts until it returns, or until another one starts on its host.
       (SELECT count(*) FROM outbox_workers WHERE stalled IS NOT NULL)
         + (SELECT count(*) FROM outbox_workers_lost AS l
             WHERE NOT EXISTS (SELECT FROM outbox_workers AS w
                                WHERE w.worker_id = l.worker_id
                                   OR (split_part(w.node, ' (process ', 1) = split_part(l.node, ' (process ', 1)
                                       AND w.started_at >= l.heartbeat_at))) AS workers_stuck,
       (SELECT count(*) FROM outbox_jobs WHERE state = 'running') AS jobs_running
  FROM outbox_lanes AS l
  LEFT JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
 WHERE l.ready_at IS NOT NULL
