-- Names up to five long transactions that a migration, in any process, is waiting for.

SELECT DISTINCT concat(CASE WHEN blocker.pid = 0 THEN 'a prepared transaction'
                            ELSE 'database process ' || blocker.pid END,
                       ' (' || nullif(left(a.application_name, 40), '') || ')')
  FROM pg_locks AS migration
 CROSS JOIN unnest(pg_blocking_pids(migration.pid)) AS blocker (pid)
  LEFT JOIN pg_stat_activity AS a ON a.pid = blocker.pid
 WHERE migration.locktype = 'advisory' AND migration.granted
   AND migration.database = (SELECT oid FROM pg_database WHERE datname = current_database())
   -- A migration holds this advisory lock. `pg_locks` shows its key in two halves.
   AND ((migration.classid::bigint << 32) | migration.objid::bigint) = hashtextextended('surehook migrations', 0)
   -- The start of another role's transaction is not visible.
   AND (a.xact_start IS NULL OR a.xact_start < now() - interval '2 seconds')
 LIMIT 5
