-- Increments a worker's heartbeat counter, and registers the worker if needed.
--
-- $1  The worker.
-- $2  Its host and process.
-- $3  The name of a stalled loop, or NULL.
-- $4  Its release.
--
-- Returns its counter, when that last started from zero, whether the database is a copy, when PostgreSQL started,
-- and the ids and counters of all other workers.
INSERT INTO outbox_workers (worker_id, node, heartbeat, stalled, version) VALUES ($1, $2, 1, $3, $4)
ON CONFLICT (worker_id) DO UPDATE
   SET heartbeat = outbox_workers.heartbeat + 1, heartbeat_at = now(), stalled = excluded.stalled,
       -- A counter of 0 means that another worker has declared this one dead.
       started_at = CASE WHEN outbox_workers.heartbeat = 0 THEN now() ELSE outbox_workers.started_at END
RETURNING heartbeat, started_at, outbox_is_copy() AS is_copy, pg_postmaster_start_time() AS server,
    ARRAY(SELECT o.worker_id FROM outbox_workers AS o WHERE o.worker_id <> $1 ORDER BY o.worker_id) AS other_ids,
    ARRAY(SELECT o.heartbeat FROM outbox_workers AS o WHERE o.worker_id <> $1 ORDER BY o.worker_id) AS other_counts
