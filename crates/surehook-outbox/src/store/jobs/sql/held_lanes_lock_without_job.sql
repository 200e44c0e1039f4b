-- Locks one held lane whose endpoint has no running backfill, for example after the job was cancelled or has failed.
--
-- $1  Whether this process has a router. If not, the lanes of routed endpoints are skipped.
-- $2  Further endpoints to skip.
-- $3  Only endpoints with a higher id are searched, so that endpoints take turns.
--
-- {COLUMNS}  The columns of a Lane.
--
-- Returns at most one lane, with its `endpoint_id` and that endpoint's `format`.
WITH RECURSIVE holders (endpoint_id) AS (
    -- The endpoints with held lanes. It skips from one to the next in the index outbox_lanes_held, so that the lanes of
    -- a running backfill are not read. It yields them in order, and only until a lane is found.
    SELECT $3::uuid
    UNION ALL
    SELECT (SELECT l.endpoint_id FROM outbox_lanes AS l WHERE l.held_since IS NOT NULL AND l.endpoint_id > h.endpoint_id
             ORDER BY l.endpoint_id, l.lane_id LIMIT 1)
      FROM holders AS h WHERE h.endpoint_id IS NOT NULL
)
SELECT {COLUMNS}, h.endpoint_id,
       (SELECT p.format FROM endpoints AS p WHERE p.endpoint_id = h.endpoint_id) AS format
  FROM holders AS h
 -- BETWEEN selects the same index. An equality would allow a scan of all lanes by id.
 CROSS JOIN LATERAL (SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                      WHERE endpoint_id BETWEEN h.endpoint_id AND h.endpoint_id AND held_since IS NOT NULL
                      ORDER BY endpoint_id, lane_id LIMIT 1 FOR UPDATE SKIP LOCKED) AS l
 WHERE h.endpoint_id > $3 AND h.endpoint_id <> ALL ($2::uuid[])
   -- Unlike joins, these subqueries filter `holders` before a lane is locked, and keep its order.
   AND (SELECT true FROM outbox_jobs AS j
         WHERE j.kind = 'backfill' AND j.state = 'running' AND j.endpoint_id = h.endpoint_id) IS NULL
   AND ($1::boolean OR (SELECT p.routing FROM endpoints AS p WHERE p.endpoint_id = h.endpoint_id) IS NULL)
 LIMIT 1
