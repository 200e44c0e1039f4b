-- Describes up to five locks that keep writers out of surehook's tables, one sentence a row. Granted ones come first. A
-- request that is not granted yet counts too, because it blocks those behind it.
--
-- $1  The names of the tables. A partition is reported under the name of its table.

SELECT concat(CASE WHEN l.pid IS NULL THEN 'a prepared transaction' ELSE 'database process ' || l.pid END,
              ' (' || nullif(left(a.application_name, 40), '') || ')',
              CASE WHEN l.granted THEN ' holds ' ELSE ' waits for ' END, l.mode, ' on ',
              left(string_agg(DISTINCT t.relname::text, ', '), 200),
              CASE WHEN NOT l.granted
                   THEN ', behind process ' || array_to_string((pg_blocking_pids(l.pid))[:5], ', ') END)
  FROM pg_locks AS l
  JOIN pg_class AS t ON t.oid = coalesce(pg_partition_root(l.relation), l.relation)
  LEFT JOIN pg_stat_activity AS a ON a.pid = l.pid
 WHERE l.locktype = 'relation' AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
   -- These modes conflict with writes. Only the strongest counts on a partition: retention keeps writers out of an old
   -- partition for as long as it copies it, which blocks nothing.
   AND (l.mode = 'AccessExclusiveLock'
        OR l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock') AND t.oid = l.relation)
   AND t.relname = ANY ($1::text[]) AND pg_table_is_visible(t.oid)
 GROUP BY l.pid, a.application_name, l.granted, l.mode ORDER BY l.granted DESC, l.pid LIMIT 5
