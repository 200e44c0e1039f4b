//! The table `process_starts`, in which a server or worker that is killed soon after its start leaves a row.

use std::time::Duration;

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

/// The recent processes that have ended abruptly, and were followed by another.
pub(crate) struct Crashes {
    /// Processes that ended together count once.
    pub(crate) restarts: i64,
    /// The host of the latest.
    pub(crate) node: String,
    /// The time since the latest.
    pub(crate) quiet_s: f64,
}

/// Records that a new process is running, and reads the crashes of the last 20 minutes. A process has ended if it has
/// not called this for `ended_after`.
pub(crate) async fn renew(
    client: &impl Sql,
    process_id: Uuid,
    node: &str,
    ended_after: Duration,
) -> Result<Option<Crashes>, DatabaseError> {
    statement!(RENEW_PROCESS = include_str!("process_starts_renew.sql"));
    let row = client.fetch_optional(&RENEW_PROCESS, &[&process_id, &node, &ended_after.as_secs_f64()]).await?;
    row.map(|row| Ok(read_row!(row => Crashes { restarts, node, quiet_s }))).transpose()
}

/// Idempotent.
pub(crate) async fn remove(client: &impl Sql, process_id: Uuid) -> Result<(), DatabaseError> {
    statement!(REMOVE_PROCESS = "DELETE FROM process_starts WHERE process_id = $1");
    client.run(&REMOVE_PROCESS, &[&process_id]).await.map(drop)
}
