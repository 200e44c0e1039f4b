-- Identifies the open transaction that has locked a lane. It takes no row lock itself.
--
-- $1  The lane.
--
-- {IS_LOCKED}  Whether an open transaction has locked lane `l`. It needs the transaction id `recent` (blocker.rs).
--
-- Returns one Blocker, or no row if the lane is not locked.
--
-- The row's `xmax` is the locker. If that is a released savepoint, PostgreSQL does not show its parent, so the nearest
-- older transaction that has written lanes is taken.
WITH locker AS (
    SELECT l.xmax AS xid FROM outbox_lanes AS l, pg_snapshot_xmax(pg_current_snapshot()) AS recent
     WHERE l.lane_id = $1 AND {IS_LOCKED}
), locks AS MATERIALIZED (
    -- MATERIALIZED reads pg_locks once, so that both uses see the same state.
    SELECT locktype, database, relation, transactionid, virtualtransaction, pid, mode FROM pg_locks WHERE granted
)
SELECT t.pid, p.gid, nullif(a.application_name, '') AS application_name, coalesce(a.usename, p.owner)::text AS role,
       a.state, coalesce(a.xact_start, p.prepared) AS since,
       t.transactionid = locker.xid OR count(*) OVER () = 1 AS is_certain
  FROM locker
  -- Each open transaction has an exclusive lock on its own id. These are the locker and the older ones.
  JOIN locks AS t
    ON t.locktype = 'transactionid' AND t.mode = 'ExclusiveLock' AND age(t.transactionid) >= age(locker.xid)
  LEFT JOIN pg_stat_activity AS a ON a.pid = t.pid
  LEFT JOIN pg_prepared_xacts AS p ON p.transaction = t.transactionid
 -- Only those that have done more than read outbox_lanes.
 WHERE t.virtualtransaction IN (SELECT virtualtransaction FROM locks
                                 WHERE relation = 'outbox_lanes'::regclass AND mode <> 'AccessShareLock'
                                   AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
 ORDER BY age(t.transactionid) LIMIT 1
