//! Counts, creates and restarts backfills. `backfill_step` runs them.

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::disable_jit;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use uuid::Uuid;

use super::fragments::MISSING_DELIVERIES;
use super::late::{self, LateEvents};
use super::outdated::{self, OutdatedPushes};
use super::scan::Scanner;
use super::{COLUMNS, Job, from_row, hold, routed};
use crate::model::endpoint::{Endpoint, EndpointState};
use crate::store::endpoints::{EndpointError, endpoint_rows};
use crate::store::publishing::routing::Router;
use crate::store::retention::LOCK_RETENTION;

/// The time range and rate of a backfill.
#[derive(Clone, Copy, Debug)]
pub struct Backfill {
    /// The inclusive start of the range.
    pub since: Timestamp,
    /// The maximum number of events per second, from 1 to 100,000.
    pub rate: i32,
}

/// Why a backfill cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BackfillError {
    /// The endpoint cannot be found, or added.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    /// The endpoint was removed.
    #[error("endpoint {name} was removed")]
    EndpointRemoved {
        /// Its name.
        name: String,
    },
    /// The start time is in the future.
    #[error("{since} is in the future")]
    InFuture {
        /// The requested start time.
        since: Timestamp,
    },
    /// Retention has deleted some events in the range.
    #[error("cannot backfill events from before {oldest}: retention has deleted them")]
    Removed {
        /// The earliest time from which all events are still stored.
        oldest: Timestamp,
    },
    /// The endpoint already has a running backfill, with this job id.
    #[error("the endpoint already has a running backfill (job {0})")]
    Running(Uuid),
    /// The database failed or was unavailable.
    #[error(transparent)]
    Database(#[from] DatabaseError),
}

impl From<tokio_postgres::Error> for BackfillError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
    }
}

/// The deliveries that a backfill would create for one event type.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct BackfillCount {
    /// The type.
    pub event_type: String,
    /// The number of deliveries.
    pub items: i64,
    /// The number of distinct aggregates.
    pub aggregates: i64,
    /// How many would arrive out of order, because their lane already has a delivery of a newer event.
    pub late: i64,
    /// When the first of these events happened.
    pub oldest_at: Timestamp,
}

/// Counts the deliveries that a backfill would create now, and those that it would skip as outdated. Read-only, but
/// scans the events in its scopes from `since`. A [routed](crate::model::routing) endpoint needs a router.
pub async fn preview(
    database: &Database,
    endpoint_id: Uuid,
    since: Timestamp,
    router: Option<&dyn Router>,
    outdated: OutdatedPushes,
) -> Result<(Vec<BackfillCount>, i64), BackfillError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = alive(&transaction, endpoint_id).await?;
    check_since(&transaction, since).await?;
    let all = count(&transaction, &endpoint, since, router).await?;
    let newest = newest_pushes(&transaction, endpoint_id, since, outdated).await?;
    if all.is_empty() || !outdated::hide(&transaction, newest.as_deref()).await? {
        return Ok((all, 0));
    }
    let current = count(&transaction, &endpoint, since, router).await?;
    let items = |counts: &[BackfillCount]| counts.iter().map(|count| count.items).sum::<i64>();
    let skipped = (items(&all) - items(&current)).max(0);
    Ok((current, skipped))
}

async fn newest_pushes(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    since: Timestamp,
    outdated: OutdatedPushes,
) -> Result<Option<String>, DatabaseError> {
    match outdated {
        OutdatedPushes::Skip => outdated::find_newest(transaction, endpoint_id, since).await.map(Some),
        OutdatedPushes::Send => Ok(None),
    }
}

async fn count(
    transaction: &Transaction<'_>,
    endpoint: &Endpoint,
    since: Timestamp,
    router: Option<&dyn Router>,
) -> Result<Vec<BackfillCount>, BackfillError> {
    if let Some(scanner) = Scanner::of(transaction, endpoint.endpoint_id, router).await? {
        let keys = hold::missing(transaction, &hold::Selection::endpoint(endpoint), since, None).await?.keys;
        return Ok(routed::count(transaction, &scanner, &keys, since).await?);
    }
    disable_jit(transaction).await?;
    statement!(COUNT_BY_TYPE = include_str!("sql/backfill_count.sql"), MISSING_DELIVERIES);
    let rows = transaction.fetch_all(&COUNT_BY_TYPE, &[&endpoint.endpoint_id, &endpoint.format, &since]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => BackfillCount { event_type, items, aggregates, late, oldest_at })))
        .collect()
}

/// Creates a job that sends an endpoint the matching events for which it has no delivery, and predicts whether they will
/// arrive out of order. If the connection fails during the commit, the job may exist despite the error.
///
/// In each lane, backfilled events are delivered in order, after existing deliveries and before new events.
pub async fn create(
    database: &Database,
    endpoint_id: Uuid,
    wanted: &Backfill,
    outdated: OutdatedPushes,
    router: &dyn Router,
) -> Result<(Job, LateEvents), BackfillError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = alive(&transaction, endpoint_id).await?;
    let plan = plan(&transaction, &endpoint, wanted.since, outdated).await?;
    outdated::hide(&transaction, plan.newest.as_deref()).await?;
    let late = late::predict(&transaction, &endpoint, &plan.missing.keys, wanted.since, router).await?;
    let job = insert(&transaction, &endpoint, wanted, plan).await?;
    transaction.commit().await?;
    Ok((job, late))
}

async fn alive(client: &impl Sql, endpoint_id: Uuid) -> Result<Endpoint, BackfillError> {
    let endpoint = endpoint_rows::find(client, &endpoint_id.to_string()).await?;
    match endpoint.state {
        EndpointState::Removed => Err(BackfillError::EndpointRemoved { name: endpoint.name }),
        EndpointState::Active | EndpointState::Paused => Ok(endpoint),
    }
}

/// Like [`create`], without the prediction, and in the caller's transaction, which may also have added the endpoint.
pub async fn create_in(
    transaction: &Transaction<'_>,
    endpoint: &Endpoint,
    wanted: &Backfill,
    outdated: OutdatedPushes,
) -> Result<Job, BackfillError> {
    let plan = plan(transaction, endpoint, wanted.since, outdated).await?;
    insert(transaction, endpoint, wanted, plan).await
}

/// The work of a new backfill. It is read before anything is locked, since that may take long.
struct Plan {
    missing: hold::Missing,
    /// The value for `outbox_jobs.newest_pushes`.
    newest: Option<String>,
}

async fn plan(
    transaction: &Transaction<'_>,
    endpoint: &Endpoint,
    since: Timestamp,
    outdated: OutdatedPushes,
) -> Result<Plan, BackfillError> {
    check_since(transaction, since).await?;
    let missing = hold::missing(transaction, &hold::Selection::endpoint(endpoint), since, None).await?;
    Ok(Plan { missing, newest: newest_pushes(transaction, endpoint.endpoint_id, since, outdated).await? })
}

async fn insert(
    transaction: &Transaction<'_>,
    endpoint: &Endpoint,
    wanted: &Backfill,
    Plan { missing, newest }: Plan,
) -> Result<Job, BackfillError> {
    may_run(transaction, endpoint.endpoint_id, wanted.since).await?;
    statement!(
        INSERT_BACKFILL = "
        INSERT INTO outbox_jobs AS j (kind, endpoint_id, since, until, rate, items_total, newest_pushes)
        VALUES ('backfill', $1, $2, clock_timestamp(), $3, $4, $5::text::jsonb) RETURNING {COLUMNS}",
        COLUMNS
    );
    let values: [&(dyn tokio_postgres::types::ToSql + Sync); 5] =
        [&endpoint.endpoint_id, &wanted.since, &wanted.rate, &missing.items, &newest];
    let job = from_row(&transaction.fetch_one(&INSERT_BACKFILL, &values).await?)?;
    hold::hold(transaction, endpoint.endpoint_id, &missing.keys).await?;
    Ok(job)
}

/// Resets a stopped backfill, which then skips events that it already enqueued. The caller marks it as running.
pub(super) async fn restart(transaction: &Transaction<'_>, job: &Job) -> Result<(), BackfillError> {
    let (Some(endpoint_id), Some(since)) = (job.endpoint_id, job.since) else { return Ok(()) };
    let endpoint = alive(transaction, endpoint_id).await?;
    let missing = hold::missing(transaction, &hold::Selection::endpoint(&endpoint), since, job.until).await?;
    outdated::refresh(transaction, job.job_id).await?;
    may_run(transaction, endpoint_id, since).await?;
    statement!(
        RESET_PROGRESS = "
        UPDATE outbox_jobs SET after_lane_id = NULL, after_event_at = NULL, settled = false, skipped = '{}',
               items_total = items_done + $2
         WHERE job_id = $1"
    );
    transaction.run(&RESET_PROGRESS, &[&job.job_id, &missing.items]).await?;
    hold::hold(transaction, endpoint_id, &missing.keys).await?;
    Ok(())
}

/// Checks that all events are still stored and that the endpoint has no other running backfill. Both hold until the
/// transaction ends, because retention takes the same lock and checks for jobs before it marks a partition for removal.
async fn may_run(transaction: &Transaction<'_>, endpoint_id: Uuid, since: Timestamp) -> Result<(), BackfillError> {
    transaction.run(&LOCK_RETENTION, &[]).await?;
    check_since(transaction, since).await?;
    statement!(
        FIND_RUNNING_BACKFILL =
            "SELECT job_id FROM outbox_jobs WHERE kind = 'backfill' AND state = 'running' AND endpoint_id = $1"
    );
    match transaction.fetch_optional(&FIND_RUNNING_BACKFILL, &[&endpoint_id]).await? {
        Some(row) => Err(BackfillError::Running(row.try_get(0)?)),
        None => Ok(()),
    }
}

async fn check_since(client: &impl Sql, since: Timestamp) -> Result<(), BackfillError> {
    statement!(CHECK_SINCE = include_str!("sql/backfill_check_since.sql"));
    let row = client.fetch_one(&CHECK_SINCE, &[&since]).await?;
    match row.try_get("oldest")? {
        _ if row.try_get("in_future")? => Err(BackfillError::InFuture { since }),
        Some(oldest) => Err(BackfillError::Removed { oldest }),
        None => Ok(()),
    }
}
