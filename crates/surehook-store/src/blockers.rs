//! Finds what keeps pushes and deliveries waiting in the database. It reads only system views, so nothing blocks it.

use surehook_outbox::store::{Database, DatabaseError};

/// The lock modes are those that conflict with writes. A request that is not granted yet blocks those behind it.
const BLOCKERS: &str = "
    (SELECT concat(CASE WHEN l.pid IS NULL THEN 'a prepared transaction' ELSE 'database process ' || l.pid END,
                   ' (' || nullif(left(a.application_name, 40), '') || ')',
                   CASE WHEN l.granted THEN ' holds ' ELSE ' waits for ' END, l.mode, ' on ',
                   left(string_agg(DISTINCT t.relname::text, ', '), 200),
                   CASE WHEN NOT l.granted THEN ', behind process ' || array_to_string((pg_blocking_pids(l.pid))[:5], ', ') END)
       FROM pg_locks AS l
       JOIN pg_class AS t ON t.oid = coalesce(pg_partition_root(l.relation), l.relation)
       LEFT JOIN pg_stat_activity AS a ON a.pid = l.pid
      WHERE l.locktype = 'relation' AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
        AND t.relname = ANY ($1::text[]) AND pg_table_is_visible(t.oid)
      GROUP BY l.pid, a.application_name, l.granted, l.mode ORDER BY l.granted DESC, l.pid LIMIT 5)
    UNION ALL
    SELECT 'commits wait for a synchronous standby'
     WHERE EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '2 seconds')";

/// Describes each blocker, without the text of its statement.
pub async fn list(database: &Database) -> Result<Vec<String>, DatabaseError> {
    let mut tables = super::table_names();
    tables.push("surehook_migrations");
    let rows = database.session().await?.query(BLOCKERS, &[&tables]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
