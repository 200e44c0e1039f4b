//! Read-only queries for monitoring: current problems, overall progress, and the backlog of an endpoint.

use std::time::Duration;

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, Transaction, read_row, statement};
use uuid::Uuid;

/// A condition that needs an operator's attention.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Problem {
    /// `dead_letters`, `endpoint_gone`, `circuit_open`, `oldest_pending`, `workers_away` or `worker_stuck`.
    pub kind: String,
    /// The id of the endpoint or worker, or `outbox`.
    pub subject: String,
    /// The subject's name, or empty.
    pub name: String,
    /// A description for operators.
    pub details: String,
    /// Only replays remain, and they have not been delivered yet.
    pub is_recovering: bool,
}

/// Whether the outbox as a whole keeps up.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Progress {
    /// The database's current time.
    pub now: Timestamp,
    /// Pending deliveries of active endpoints.
    pub pending: i64,
    /// The age of the oldest, among the first 10,000 lanes; 0 if there is none.
    pub oldest_pending_age_s: f64,
    /// Work has been due for 30 seconds, and no worker was alive in that time.
    pub is_work_without_workers: bool,
}

/// The undelivered work of an endpoint.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backlog {
    /// Pending deliveries, plus published events that await fan-out.
    pub pending: i64,
    /// When the oldest was enqueued, among the first 10,000 lanes.
    pub oldest_pending_at: Option<Timestamp>,
    /// Lanes with pending deliveries.
    pub lanes_with_work: i64,
    /// Lanes blocked by a dead letter.
    pub lanes_blocked: i64,
    /// Lanes whose first delivery has failed at least once.
    pub lanes_failing: i64,
    /// Lanes in which new events wait for a backfill.
    pub lanes_held: i64,
    /// The latest error of a pending delivery.
    pub last_error: Option<String>,
    /// When that error was recorded.
    pub last_error_at: Option<Timestamp>,
    /// The earliest scheduled retry.
    pub next_try_at: Option<Timestamp>,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// The error of the newest dead letter.
    pub last_dead_error: Option<String>,
    /// When the newest dead letter failed.
    pub last_dead_at: Option<Timestamp>,
}

impl Backlog {
    /// The latest error of a pending delivery or a dead letter, with its time.
    pub fn latest_error(&self) -> Option<(Timestamp, &str)> {
        self.last_error_at.zip(self.last_error.as_deref()).max(self.last_dead_at.zip(self.last_dead_error.as_deref()))
    }
}

/// Lists current problems, including deliveries pending for longer than `pending_max` and workers lost for longer than
/// `lost_max`. Endpoints that receive only alerts are ignored, so that an alert never causes another. So are the
/// faults of endpoints with an owner, which are not the operator's to fix.
pub async fn problems(
    client: &impl Sql,
    pending_max: Duration,
    lost_max: Duration,
) -> Result<Vec<Problem>, DatabaseError> {
    statement!(LIST_PROBLEMS = include_str!("monitor_problems.sql"));
    let rows = client.fetch_all(&LIST_PROBLEMS, &[&pending_max.as_secs_f64(), &lost_max.as_secs_f64()]).await?;
    rows.iter().map(|row| Ok(read_row!(row => Problem { kind, subject, name, details, is_recovering }))).collect()
}

/// Reads the overall progress in one statement.
pub async fn progress(client: &impl Sql) -> Result<Progress, DatabaseError> {
    statement!(READ_PROGRESS = include_str!("monitor_progress.sql"));
    let row = client.fetch_one(&READ_PROGRESS, &[]).await?;
    Ok(read_row!(row => Progress { now, pending, oldest_pending_age_s, is_work_without_workers }))
}

statement!(READ_BACKLOGS = include_str!("monitor_backlogs.sql"));

/// Reads the backlog of an endpoint in one statement.
pub async fn endpoint_backlog(client: &impl Sql, endpoint_id: Uuid) -> Result<Backlog, DatabaseError> {
    backlog_from_row(&client.fetch_one(&READ_BACKLOGS, &[&vec![endpoint_id]]).await?)
}

/// Reads the backlogs of these endpoints in one statement, in the same order.
pub async fn backlogs(database: &Database, endpoint_ids: &[Uuid]) -> Result<Vec<Backlog>, DatabaseError> {
    let rows = fetch_planned(Plan::Indexed, database, &READ_BACKLOGS, &[&endpoint_ids]).await?;
    rows.iter().map(backlog_from_row).collect()
}

fn backlog_from_row(row: &tokio_postgres::Row) -> Result<Backlog, DatabaseError> {
    Ok(read_row!(row => Backlog {
        pending, oldest_pending_at, lanes_with_work, lanes_blocked, lanes_failing, lanes_held, last_error,
        last_error_at, next_try_at, dead_letters, last_dead_error, last_dead_at,
    }))
}

/// Like [`problems`], but planned once per connection. PostgreSQL would plan the first six calls, which takes
/// far longer than running them, although the parameters do not affect the plan.
pub async fn outbox_problems(
    transaction: &Transaction<'_>,
    pending_max: Duration,
    lost_max: Duration,
) -> Result<Vec<Problem>, DatabaseError> {
    statement!(FORCE_GENERIC_PLAN = "SET LOCAL plan_cache_mode = force_generic_plan");
    transaction.run_batch(&FORCE_GENERIC_PLAN).await?;
    let problems = problems(transaction, pending_max, lost_max).await?;
    statement!(RESET_PLAN_CACHE_MODE = "SET LOCAL plan_cache_mode TO DEFAULT");
    transaction.run_batch(&RESET_PLAN_CACHE_MODE).await?;
    Ok(problems)
}
