-- A subquery for the lanes that are locked by a transaction older than 10 seconds. It needs no alias or parameter.
--
-- Returns each lane's `ordering_key`, and the holder's `pid` and `application_name`.
WITH holders AS MATERIALIZED (
    -- pg_locks does not list row locks. So find the transactions that do more than read the table (`t`), and their ids
    -- (`h`), which a locked row has in `xmax`.
    SELECT h.pid, h.transactionid, a.application_name
      FROM pg_locks AS t
      JOIN pg_locks AS h ON h.virtualtransaction = t.virtualtransaction AND h.locktype = 'transactionid' AND h.granted
      LEFT JOIN pg_stat_activity AS a ON a.pid = h.pid
     WHERE t.relation = 'outbox_lanes'::regclass AND t.mode <> 'AccessShareLock'
       AND t.database = (SELECT oid FROM pg_database WHERE datname = current_database())
       -- The start of another role's transaction is not visible, so it counts at once unless it is surehook's.
       AND coalesce(a.xact_start < now() - interval '10 seconds', a.application_name IS DISTINCT FROM 'surehook')
)
SELECT l.ordering_key, h.pid, h.application_name
  FROM holders AS h JOIN outbox_lanes AS l ON l.xmax = h.transactionid
 -- This only saves the scan of the lanes if there is no holder.
 WHERE EXISTS (SELECT FROM holders)
