-- Returns the ids of the lanes that SKIP LOCKED has probably skipped, so that a worker can wait for their locks.
--
-- $1  The endpoints. The lanes of dead workers are returned whatever their endpoint.
-- $2  For each, the number of due lanes to examine.
-- $3  True examines only suspect lanes, and false only the others, as in claim.sql.
--
-- Lanes that have been due for a while and look locked. A row version that its own creator had locked has `xmax =
-- xmin`.
SELECT l.lane_id FROM unnest($1::uuid[], $2::bigint[]) AS e (endpoint_id, lanes_max)
 CROSS JOIN LATERAL (SELECT x.lane_id, x.xmax <> '0'::xid AND x.xmax <> x.xmin AS is_locked FROM outbox_lanes AS x
                      WHERE x.endpoint_id = e.endpoint_id
                        AND x.ready_at < statement_timestamp() - interval '100 milliseconds'
                        AND (x.crashes + (x.owner IS NOT NULL)::integer >= 2) = $3
                      ORDER BY x.ready_at LIMIT e.lanes_max) AS l
 WHERE l.is_locked
UNION ALL
-- Lanes that could not be taken from a dead worker, whose `heartbeat` is 0. EXISTS saves the scan if there is no such
-- worker.
SELECT l.lane_id FROM outbox_lanes AS l
 WHERE NOT $3 AND EXISTS (SELECT FROM outbox_workers WHERE heartbeat = 0)
   AND l.ready_at > statement_timestamp()
   AND l.owner = ANY (ARRAY(SELECT worker_id FROM outbox_workers WHERE heartbeat = 0))
