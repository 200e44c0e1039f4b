//! Finds the jobs that keep webhooks from being sent. Their events have no deliveries yet, so no backlog shows them.

use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};

/// Lists the failed jobs, the purges that wait for long, and the backfills whose lanes are neither filled nor released.
/// `name` is the job's id.
pub async fn job_problems(client: &impl Sql) -> Result<Vec<Problem>, DatabaseError> {
    let read = |row: &tokio_postgres::Row| {
        let text = |column: &str| row.try_get::<_, String>(column);
        Ok(Problem::new(Kind::JobFailed, text("subject")?, text("name")?, text("details")?))
    };
    statement!(LIST_PROBLEMS = include_str!("jobs.sql"));
    client.fetch_all(&LIST_PROBLEMS, &[]).await?.iter().map(read).collect()
}
