//! Identifies the transaction that holds a lane's row lock.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};

/// A condition on a lane `l`, given the snapshot's `recent` transaction id. `pg_xact_status` needs the 64-bit id, and
/// rejects one from the future.
pub const IS_LOCKED: &str = "CASE WHEN l.xmax <> '0'::xid AND age(l.xmax) > 0
    THEN pg_xact_status(greatest(recent::text::bigint + age(recent::xid) - age(l.xmax), 1)::text::xid8)
         = 'in progress' END";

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
    statement!(FIND_BLOCKER = include_str!("sql/blocker.sql"), IS_LOCKED);
    let Some(row) = sql.fetch_optional(&FIND_BLOCKER, &[&lane_id]).await? else { return Ok(None) };
    Ok(Some(read_row!(row => Blocker { pid, gid, application_name, role, state, since, is_certain })))
}
