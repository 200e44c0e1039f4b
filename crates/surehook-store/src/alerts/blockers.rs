//! Finds what keeps pushes and deliveries waiting in the database. It reads a table only if none is locked.

use surehook_runtime::{Database, DatabaseError, Fragment, RunStatement as _, fragment, statement};

/// A query for the lanes that have been locked for 10 s: `ordering_key`, and the holder's `pid` and `application_name`.
pub const LONG_LOCKED_LANES: Fragment = fragment!(include_str!("sql/blockers_long_locked_lanes.sql"));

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
    statement!(DESCRIBE_TABLE_LOCKS = include_str!("sql/blockers_table_locks.sql"));
    let table_locks = session.fetch_all(&DESCRIBE_TABLE_LOCKS, &[&tables]).await?;
    let can_read_tables = table_locks.is_empty();
    let mut rows = if kinds.contains(&Blocker::TableLock) { table_locks } else { Vec::new() };
    if kinds.contains(&Blocker::RowLock) {
        statement!(DESCRIBE_ROW_LOCKS = include_str!("sql/blockers_row_locks.sql"));
        rows.extend(session.fetch_all(&DESCRIBE_ROW_LOCKS, &[]).await?);
        if rows.is_empty() && can_read_tables {
            // A locked lane of a repository fails its captures, but they wait too briefly and too rarely for
            // `DESCRIBE_ROW_LOCKS`. An application may keep its own lanes locked.
            statement!(
                DESCRIBE_LANE_LOCKS = "
                SELECT DISTINCT concat(coalesce('database process ' || l.pid, 'a prepared transaction'),
                                       ' (' || nullif(left(l.application_name, 40), '') || ')',
                                       ' has locked rows that pushes need')
                  FROM ({LONG_LOCKED_LANES}) AS l JOIN repositories AS r ON r.repository_id::text = l.ordering_key
                 LIMIT 5",
                LONG_LOCKED_LANES
            );
            rows = session.fetch_all(&DESCRIBE_LANE_LOCKS, &[]).await?;
        }
    }
    if kinds.contains(&Blocker::MissingStandby) {
        statement!(
            DESCRIBE_MISSING_STANDBY = "
            SELECT 'commits wait for a synchronous standby'
             WHERE EXISTS (SELECT FROM pg_stat_activity
                            WHERE wait_event = 'SyncRep' AND query_start < now() - interval '2 seconds')"
        );
        rows.extend(session.fetch_all(&DESCRIBE_MISSING_STANDBY, &[]).await?);
    }
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Names the long transactions that a migration, in any process, is waiting for at this moment.
pub async fn of_migration(database: &Database) -> Result<Vec<String>, DatabaseError> {
    statement!(DESCRIBE_MIGRATION_BLOCKERS = include_str!("sql/blockers_migration.sql"));
    database.session().await?.fetch_column(&DESCRIBE_MIGRATION_BLOCKERS, &[]).await
}
