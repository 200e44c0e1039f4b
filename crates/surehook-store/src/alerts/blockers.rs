//! Finds what keeps pushes and deliveries waiting in the database. It reads a table only if none is locked.

use surehook_outbox::internal::LONG_LOCKED_LANES;
use surehook_outbox::store::{Database, DatabaseError};

/// The lock modes are those that conflict with writes. A request that is not granted yet blocks those behind it.
/// Retention keeps writers out of an old partition for as long as it copies it, which blocks nothing.
const TABLE_LOCKS: &str = "
    SELECT concat(CASE WHEN l.pid IS NULL THEN 'a prepared transaction' ELSE 'database process ' || l.pid END,
                  ' (' || nullif(left(a.application_name, 40), '') || ')',
                  CASE WHEN l.granted THEN ' holds ' ELSE ' waits for ' END, l.mode, ' on ',
                  left(string_agg(DISTINCT t.relname::text, ', '), 200),
                  CASE WHEN NOT l.granted THEN ', behind process ' || array_to_string((pg_blocking_pids(l.pid))[:5], ', ') END)
      FROM pg_locks AS l
      JOIN pg_class AS t ON t.oid = coalesce(pg_partition_root(l.relation), l.relation)
      LEFT JOIN pg_stat_activity AS a ON a.pid = l.pid
     WHERE l.locktype = 'relation' AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
       AND (l.mode = 'AccessExclusiveLock' OR l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock') AND t.oid = l.relation)
       AND t.relname = ANY ($1::text[]) AND pg_table_is_visible(t.oid)
     GROUP BY l.pid, a.application_name, l.granted, l.mode ORDER BY l.granted DESC, l.pid LIMIT 5";

/// Finds the waits without a limit. A capture gives up after 10 s.
const ROW_LOCKS: &str = "
    SELECT DISTINCT concat(CASE WHEN h.pid IS NULL THEN 'a prepared transaction' ELSE 'database process ' || h.pid END,
                           ' (' || nullif(left(holder.application_name, 40), '') || ')',
                           ' has locked rows that surehook is waiting for')
      FROM pg_stat_activity AS waiter
      JOIN pg_locks AS w ON w.pid = waiter.pid AND NOT w.granted AND w.waitstart < now() - interval '15 seconds'
      JOIN pg_locks AS h ON h.transactionid = w.transactionid AND h.granted
      LEFT JOIN pg_stat_activity AS holder ON holder.pid = h.pid
     WHERE waiter.datname = current_database() AND waiter.usename = session_user AND waiter.application_name = 'surehook'
     LIMIT 5";

const MISSING_STANDBY: &str = "
    SELECT 'commits wait for a synchronous standby'
     WHERE EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '2 seconds')";

/// A migration holds this advisory lock. The start of another role's transaction is not visible.
const MIGRATION_BLOCKERS: &str = "
    SELECT DISTINCT concat(CASE WHEN blocker.pid = 0 THEN 'a prepared transaction' ELSE 'database process ' || blocker.pid END,
                           ' (' || nullif(left(a.application_name, 40), '') || ')')
      FROM pg_locks AS migration
     CROSS JOIN unnest(pg_blocking_pids(migration.pid)) AS blocker (pid)
      LEFT JOIN pg_stat_activity AS a ON a.pid = blocker.pid
     WHERE migration.locktype = 'advisory' AND migration.granted
       AND migration.database = (SELECT oid FROM pg_database WHERE datname = current_database())
       AND ((migration.classid::bigint << 32) | migration.objid::bigint) = hashtextextended('surehook migrations', 0)
       AND (a.xact_start IS NULL OR a.xact_start < now() - interval '2 seconds')
     LIMIT 5";

/// A reason for which statements wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Blocker {
    TableLock,
    RowLock,
    MissingStandby,
}

/// Describes each blocker of these kinds, without the text of its statement.
pub async fn list(database: &Database, kinds: &[Blocker]) -> Result<Vec<String>, DatabaseError> {
    let mut tables = crate::table_names();
    tables.push("surehook_migrations");
    let session = database.session().await?;
    let table_locks = session.query(TABLE_LOCKS, &[&tables]).await?;
    let can_read_tables = table_locks.is_empty();
    let mut rows = if kinds.contains(&Blocker::TableLock) { table_locks } else { Vec::new() };
    if kinds.contains(&Blocker::RowLock) {
        rows.extend(session.query(ROW_LOCKS, &[]).await?);
        if rows.is_empty() && can_read_tables {
            rows = session.query(&lane_locks(), &[]).await?;
        }
    }
    if kinds.contains(&Blocker::MissingStandby) {
        rows.extend(session.query(MISSING_STANDBY, &[]).await?);
    }
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Names the long transactions that a migration, in any process, is waiting for at this moment.
pub async fn of_migration(database: &Database) -> Result<Vec<String>, DatabaseError> {
    let rows = database.session().await?.query(MIGRATION_BLOCKERS, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// A locked lane of a repository fails its captures, but they wait too briefly and too rarely for [`ROW_LOCKS`].
/// An application may keep its own lanes locked.
fn lane_locks() -> String {
    format!(
        "SELECT DISTINCT concat(coalesce('database process ' || l.pid, 'a prepared transaction'),
                                ' (' || nullif(left(l.application_name, 40), '') || ')',
                                ' has locked rows that pushes need')
           FROM ({LONG_LOCKED_LANES}) AS l JOIN repositories AS r ON r.repository_id::text = l.ordering_key
          LIMIT 5"
    )
}
