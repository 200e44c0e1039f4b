//! Identifies the transaction that holds a lane's row lock.

use jiff::Timestamp;

use crate::store::{Database, DatabaseError, Sql, read_row};

/// A condition on a lane `l`, given the snapshot's `recent` transaction id. `pg_xact_status` needs the 64-bit id, and
/// rejects one from the future.
pub(super) const IS_LOCKED: &str = "CASE WHEN l.xmax <> '0'::xid AND age(l.xmax) > 0
    THEN pg_xact_status(greatest(recent::text::bigint + age(recent::xid) - age(l.xmax), 1)::text::xid8) = 'in progress' END";

/// The row's `xmax` is the locker. If that is a released savepoint, PostgreSQL does not show its parent, so the nearest older
/// transaction that has written lanes is taken.
const BLOCKER: &str = "
    locks AS MATERIALIZED (
        SELECT locktype, database, relation, transactionid, virtualtransaction, pid, mode FROM pg_locks WHERE granted)
    SELECT t.pid, p.gid, nullif(a.application_name, '') AS application_name, coalesce(a.usename, p.owner)::text AS role, a.state,
           coalesce(a.xact_start, p.prepared) AS since, t.transactionid = locker.xid OR count(*) OVER () = 1 AS is_certain
      FROM locker
      JOIN locks AS t ON t.locktype = 'transactionid' AND t.mode = 'ExclusiveLock' AND age(t.transactionid) >= age(locker.xid)
      LEFT JOIN pg_stat_activity AS a ON a.pid = t.pid
      LEFT JOIN pg_prepared_xacts AS p ON p.transaction = t.transactionid
     WHERE t.virtualtransaction IN (SELECT virtualtransaction FROM locks
                                     WHERE relation = 'outbox_lanes'::regclass AND mode <> 'AccessShareLock'
                                       AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
     ORDER BY age(t.transactionid) LIMIT 1";

/// An open transaction that has locked a lane.
#[derive(Clone, Debug, serde::Serialize)]
#[non_exhaustive]
pub struct Blocker {
    /// Its server process. A prepared transaction has none.
    pub pid: Option<i32>,
    /// The identifier of a prepared transaction.
    pub gid: Option<String>,
    /// The `application_name` of its connection.
    pub application_name: Option<String>,
    /// Its database role.
    pub role: Option<String>,
    /// As in `pg_stat_activity`. For another role's transaction, this and `since` require `pg_read_all_stats`.
    pub state: Option<String>,
    /// When it began or was prepared.
    pub since: Option<Timestamp>,
    /// False if the lock was taken in a savepoint and this is the likeliest of several transactions.
    pub is_certain: bool,
}

/// The transaction that has a lane locked now, if any. A read that takes no row lock.
pub async fn lane_blocker(database: &Database, lane_id: i64) -> Result<Option<Blocker>, DatabaseError> {
    find_blocker(&database.session().await?, lane_id).await
}

pub(crate) async fn find_blocker(sql: &impl Sql, lane_id: i64) -> Result<Option<Blocker>, DatabaseError> {
    let query = format!(
        "WITH locker AS (SELECT l.xmax AS xid FROM outbox_lanes AS l, pg_snapshot_xmax(pg_current_snapshot()) AS recent
                          WHERE l.lane_id = $1 AND {IS_LOCKED}), {BLOCKER}"
    );
    let Some(row) = sql.query_opt(&query, &[&lane_id]).await? else { return Ok(None) };
    Ok(Some(read_row!(row => Blocker { pid, gid, application_name, role, state, since, is_certain })))
}
