//! Finds what keeps pushes and deliveries waiting in the database. It reads a table only if none is locked.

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

/// A locked lane of a repository fails its captures, but they wait too briefly and too rarely for [`ROW_LOCKS`].
/// An application may keep its own lanes locked. The start of another role's transaction is not visible.
const LANE_LOCKS: &str = "
    WITH holders AS MATERIALIZED (
        SELECT h.pid, h.transactionid, a.application_name
          FROM pg_locks AS t
          JOIN pg_locks AS h ON h.virtualtransaction = t.virtualtransaction AND h.locktype = 'transactionid' AND h.granted
          LEFT JOIN pg_stat_activity AS a ON a.pid = h.pid
         WHERE t.relation = 'outbox_lanes'::regclass AND t.mode <> 'AccessShareLock'
           AND t.database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND coalesce(a.xact_start < now() - interval '10 seconds', a.application_name IS DISTINCT FROM 'surehook')
    )
    SELECT DISTINCT concat(coalesce('database process ' || h.pid, 'a prepared transaction'),
                           ' (' || nullif(left(h.application_name, 40), '') || ')',
                           ' has locked rows of outbox_lanes that pushes need')
      FROM holders AS h
      JOIN outbox_lanes AS l ON l.xmax = h.transactionid
      JOIN repositories AS r ON r.repository_id::text = l.ordering_key
     WHERE EXISTS (SELECT FROM holders) LIMIT 5";

const MISSING_STANDBY: &str = "
    SELECT 'commits wait for a synchronous standby'
     WHERE EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query_start < now() - interval '2 seconds')";

/// A reason for which statements wait.
#[derive(Clone, Copy)]
pub enum Blocker {
    TableLock,
    RowLock,
    /// Must follow `TableLock`, which would block its query.
    LaneLock,
    MissingStandby,
}

/// Describes each blocker of these kinds, without the text of its statement.
pub async fn list(database: &Database, kinds: &[Blocker]) -> Result<Vec<String>, DatabaseError> {
    let mut tables = super::table_names();
    tables.push("surehook_migrations");
    let session = database.session().await?;
    let mut rows = Vec::new();
    for kind in kinds {
        rows.extend(match kind {
            Blocker::TableLock => session.query(TABLE_LOCKS, &[&tables]).await?,
            Blocker::RowLock => session.query(ROW_LOCKS, &[]).await?,
            Blocker::LaneLock if rows.is_empty() => session.query(LANE_LOCKS, &[]).await?,
            Blocker::LaneLock => continue,
            Blocker::MissingStandby => session.query(MISSING_STANDBY, &[]).await?,
        });
    }
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
