//! Reads what has become of the deliveries that a replay or backfill has queued.

use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, statement};
use uuid::Uuid;

/// Counts those that are dead letters now.
pub(crate) async fn count_failed(database: &Database, job_id: Uuid) -> Result<i64, DatabaseError> {
    statement!(COUNT_FAILED_ITEMS = include_str!("jobs_count_failed.sql"));
    let rows = fetch_planned(Plan::Indexed, database, &COUNT_FAILED_ITEMS, &[&job_id]).await?;
    Ok(rows.first().map(|row| row.try_get(0)).transpose()?.unwrap_or(0))
}
