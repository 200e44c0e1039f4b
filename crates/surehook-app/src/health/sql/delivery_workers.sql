-- Reads `WorkerFacts`: a row for each worker, or one without a worker.
--
-- {COUNTED_MAX}  The most events that await fan-out that are counted, or ALL.
SELECT statement_timestamp() AS now, staged.events AS staged, staged.since AS staged_since,
       worker_id, node, heartbeat_at, stalled, lost_at
  FROM (SELECT count(*) AS events, min(staged_at) AS since
          FROM (SELECT staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT {COUNTED_MAX}) AS oldest) AS staged
  LEFT JOIN (
        SELECT worker_id, node, heartbeat_at, stalled, NULL AS lost_at FROM outbox_workers
        UNION ALL
        -- A lost worker counts until it returns, or until another one starts on its host.
        SELECT worker_id, node, heartbeat_at, NULL, lost_at FROM outbox_workers_lost AS l
         WHERE NOT EXISTS (SELECT FROM outbox_workers AS w
                            WHERE w.worker_id = l.worker_id
                               OR (split_part(w.node, ' (process ', 1) = split_part(l.node, ' (process ', 1)
                                   AND w.started_at >= l.heartbeat_at))) AS workers ON true
 ORDER BY node
