//! Checks that every running server checks its build deadlines, and that each endpoint with one sees its statuses.

use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_outbox::Database;
use surehook_outbox::internal::endpoints;
use surehook_store::builds::deadline_checks;

use super::Finding;
use super::overdue::allow_catching_up;
use crate::AppError;
use crate::health::contexts;

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let deadlines = endpoints::build_deadlines(database).await?;
    let Some(enabled_at) = deadlines.iter().map(|deadline| deadline.updated_at).min() else { return Ok(Vec::new()) };
    let mut problems = Vec::new();
    for (storage_id, node) in deadline_checks::stalled(database, enabled_at).await? {
        let details = format!("build deadlines are not being checked on {node}, so missing builds go unnoticed");
        let problem =
            Problem::new(Kind::LoopFailing, format!("builds:{storage_id}"), node, details).with_cause(Cause::Stalled);
        problems.push(allow_catching_up(&database.session().await?, problem).await?);
    }

    for deadline in &deadlines {
        problems.extend(contexts::check(&database.session().await?, deadline, &deadlines).await?);
    }
    Ok(problems.into_iter().map(Finding::problem).collect())
}
