//! Checks for replays, backfills and purges that have failed or stalled.

use surehook_runtime::Database;

use super::Finding;
use crate::AppError;
use crate::alerts::sql::jobs::job_problems;

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let found = job_problems(&database.session().await?).await?.into_iter();
    Ok(found.map(Finding::problem).collect())
}
