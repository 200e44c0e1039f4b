//! Checks whether roles have the access that they need.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};

/// Fails if privileges or a publication prevent the writes that delivery needs. Changes no row.
pub async fn probe_writes(database: &Database) -> Result<(), DatabaseError> {
    statement!(
        PROBE_WRITES = "
        SET LOCAL lock_timeout = '10s';
        UPDATE outbox_lanes SET epoch = epoch WHERE false;
        UPDATE outbox_workers SET heartbeat = heartbeat WHERE false;
        INSERT INTO outbox_attempts (lane_id) SELECT 0 WHERE false"
    );
    database.session().await?.run_batch(&PROBE_WRITES).await
}

/// Something that an administrator should know about the access of other roles.
#[derive(Clone, Debug)]
pub struct AccessNotice {
    /// What was found.
    pub problem: String,
    /// What an administrator can do.
    pub remedy: String,
    /// Whether roles can read too much. Otherwise they lack access that they might expect.
    pub is_exposure: bool,
}

impl std::fmt::Display for AccessNotice {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}. {}", self.problem, self.remedy)
    }
}

/// Names the roles that default privileges or row security lock out, the objects that still lack row security, and
/// the alert endpoints that a recent upgrade has taken the customers' notices from.
pub async fn access_notices(database: &Database) -> Result<Vec<AccessNotice>, DatabaseError> {
    statement!(LIST_ACCESS_NOTICES = "SELECT problem, remedy, is_exposure FROM outbox_list_access_notices()");
    let rows = database.session().await?.fetch_all(&LIST_ACCESS_NOTICES, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => AccessNotice { problem, remedy, is_exposure }))).collect()
}
