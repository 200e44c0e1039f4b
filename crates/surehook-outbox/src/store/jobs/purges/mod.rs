//! Creates, reads, cancels and resumes purges: the jobs that erase the history of a removed endpoint or of an owner.
//!
//! They have their own table, because their cursor, counters and steps differ from those in `outbox_jobs`.

mod erase;
mod owner;
mod payloads;
mod step;

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Statement, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

pub use self::step::{PurgeStep, step};
use super::JobState;
use crate::store::column;
use crate::store::endpoints::purge_conditions::{IS_OF_OWNER, STAGED_EVENTS};
use crate::store::endpoints::scoped_events::HAS_EARLIER_ID;

/// Replaces the URL of a purged endpoint. The domain is reserved, and never resolves.
const ERASED_URL: &str = "https://erased.invalid/";

/// A purge. Its items are payloads.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct Purge {
    pub job_id: Uuid,
    pub state: JobState,
    pub owner: Option<String>,
    pub endpoint_id: Option<Uuid>,
    /// The name of that endpoint.
    pub endpoint_name: Option<String>,
    pub items_total: i64,
    pub items_done: i64,
    pub items_shared: i64,
    pub items_needed: i64,
    pub waiting_for: Option<String>,
    pub next_at: Timestamp,
    pub failures: i32,
    pub last_error: Option<String>,
    pub worked_by: Option<String>,
    pub created_at: Timestamp,
    pub updated_at: Timestamp,
    pub ended_at: Option<Timestamp>,
}

/// The columns of a [`Purge`], from the row `j` of `outbox_purges`.
const COLUMNS: &str = "j.job_id, j.state, j.owner, j.endpoint_id,
    (SELECT p.name FROM endpoints AS p WHERE p.endpoint_id = j.endpoint_id) AS endpoint_name,
    j.items_total, j.items_done, j.items_shared, j.items_needed, j.waiting_for, j.next_at, j.failures, j.last_error,
    j.worked_by, j.created_at, j.updated_at, j.ended_at";

/// The assignments that make a purge run again.
const RESUME: &str = "state = 'running', ended_at = NULL, failures = 0, next_at = clock_timestamp()";

/// The assignments that erase the settings of a removed endpoint. `$2` is [`ERASED_URL`].
const ERASED_SETTINGS: &str =
    "url = $2, ca_certificates = NULL, allowed_ranges = '{}', routing = NULL, gone_reason = NULL";

/// Erases the URL of a removed endpoint, and creates the job that erases the rest. If the endpoint has an unfinished
/// purge, that continues instead. May be repeated.
pub async fn start(database: &Database, endpoint_id: Uuid) -> Result<Purge, DatabaseError> {
    statement!(
        ERASE_ENDPOINT_SETTINGS = "UPDATE endpoints SET {ERASED_SETTINGS} WHERE endpoint_id = $1 AND state = 'removed'",
        ERASED_SETTINGS
    );
    statement!(
        CREATE_ENDPOINT_PURGE = "
        INSERT INTO outbox_purges (endpoint_id, items_total)
        SELECT $1, coalesce(sum(l.last_seq), 0) FROM outbox_lane_keys AS k JOIN outbox_lanes AS l USING (lane_id)
         WHERE k.endpoint_id = $1
            ON CONFLICT (endpoint_id) WHERE state <> 'done' DO UPDATE SET {RESUME}
        RETURNING job_id",
        RESUME
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    if transaction.run(&ERASE_ENDPOINT_SETTINGS, &[&endpoint_id, &ERASED_URL]).await? == 0 {
        return Err(DatabaseError::Unsuitable(format!("cannot purge endpoint {endpoint_id}: it is not removed")));
    }
    let job_id: Uuid = transaction.fetch_one(&CREATE_ENDPOINT_PURGE, &[&endpoint_id]).await?.try_get(0)?;
    let purge = from_row(&transaction.fetch_one(&SET_BOUNDARY, &[&job_id]).await?)?;
    transaction.commit().await?;
    Ok(purge)
}

/// Erases the URLs of an owner's removed endpoints, and creates the job that erases their history and the events under
/// `OWNER/`. If the owner has an unfinished purge, that starts again instead. May be repeated.
pub async fn start_for_owner(database: &Database, owner: &str) -> Result<Purge, DatabaseError> {
    statement!(
        ERASE_OWNER_SETTINGS =
            "UPDATE endpoints SET {ERASED_SETTINGS} WHERE owner = $1 AND state = 'removed' RETURNING endpoint_id",
        ERASED_SETTINGS
    );
    statement!(
        CREATE_OWNER_PURGE = "
        INSERT INTO outbox_purges (owner, owner_endpoint_ids, items_total) VALUES ($1, $2, 0)
            ON CONFLICT (owner) WHERE state <> 'done' DO UPDATE
           SET {RESUME}, owner_endpoint_ids = $2, endpoints_done = 0, transactions_before = DEFAULT,
               phase = DEFAULT, after_key = DEFAULT, after_seq = DEFAULT, after_at = NULL, waiting_for = NULL
        RETURNING job_id",
        RESUME
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoints = transaction.fetch_all(&ERASE_OWNER_SETTINGS, &[&owner, &ERASED_URL]).await?;
    let endpoint_ids = column(&endpoints, |endpoint| endpoint.get::<_, Uuid>(0));
    let job_id: Uuid = transaction.fetch_one(&CREATE_OWNER_PURGE, &[&owner, &endpoint_ids]).await?.try_get(0)?;
    let purge = from_row(&transaction.fetch_one(&SET_BOUNDARY, &[&job_id]).await?)?;
    transaction.commit().await?;
    Ok(purge)
}

statement!(SET_BOUNDARY = include_str!("sql/set_boundary.sql"), IS_OF_OWNER, STAGED_EVENTS, HAS_EARLIER_ID, COLUMNS);

/// The endpoints of the erased owners with this name. They do not belong to its current owner.
pub async fn erased_endpoint_ids(database: &Database, owner: &str) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_ERASED_ENDPOINTS =
            "SELECT ARRAY(SELECT DISTINCT unnest(owner_endpoint_ids) FROM outbox_purges WHERE owner = $1)"
    );
    Ok(database.session().await?.fetch_one(&LIST_ERASED_ENDPOINTS, &[&owner]).await?.try_get(0)?)
}

/// Finds a purge by its job id.
pub async fn find(database: &Database, job_id: Uuid) -> Result<Option<Purge>, DatabaseError> {
    statement!(FIND_PURGE = "SELECT {COLUMNS} FROM outbox_purges AS j WHERE j.job_id = $1", COLUMNS);
    let row = database.session().await?.fetch_optional(&FIND_PURGE, &[&job_id]).await?;
    row.as_ref().map(from_row).transpose()
}

/// Lists purges, newest first, after the one with this `created_at` and `job_id`.
pub async fn list(
    database: &Database,
    state: Option<JobState>,
    limit: i64,
    after: Option<(Timestamp, Uuid)>,
) -> Result<Vec<Purge>, DatabaseError> {
    statement!(
        LIST_PURGES = "
        SELECT {COLUMNS} FROM outbox_purges AS j
         WHERE ($1::text IS NULL OR j.state = $1)
           AND ($3::timestamptz IS NULL OR j.created_at < $3 OR j.created_at = $3 AND j.job_id > $4)
         ORDER BY j.created_at DESC, j.job_id LIMIT $2",
        COLUMNS
    );
    let (created_at, job_id) = after.unzip();
    let session = database.session().await?;
    let rows = session.fetch_all(&LIST_PURGES, &[&state.map(JobState::as_str), &limit, &created_at, &job_id]).await?;
    rows.iter().map(from_row).collect()
}

/// Stops a running or failed purge after its current step. Returns `None` if there is no such purge.
pub async fn cancel(database: &Database, job_id: Uuid) -> Result<Option<Purge>, DatabaseError> {
    statement!(
        CANCEL_PURGE = "
        UPDATE outbox_purges AS j
           SET state = 'cancelled', ended_at = clock_timestamp(), waiting_for = NULL, updated_at = clock_timestamp()
         WHERE j.job_id = $1 AND j.state IN ('running', 'failed') RETURNING {COLUMNS}",
        COLUMNS
    );
    change(database, job_id, &CANCEL_PURGE).await
}

/// Continues a cancelled or failed purge from its cursor. Returns `None` if there is no such purge.
pub async fn resume(database: &Database, job_id: Uuid) -> Result<Option<Purge>, DatabaseError> {
    statement!(
        RESUME_PURGE = "
        UPDATE outbox_purges AS j SET {RESUME}, waiting_for = NULL, updated_at = clock_timestamp()
         WHERE j.job_id = $1 AND j.state IN ('cancelled', 'failed') RETURNING {COLUMNS}",
        RESUME,
        COLUMNS
    );
    change(database, job_id, &RESUME_PURGE).await
}

async fn change(database: &Database, job_id: Uuid, update: &Statement) -> Result<Option<Purge>, DatabaseError> {
    let row = database.session().await?.fetch_optional(update, &[&job_id]).await?;
    row.as_ref().map(from_row).transpose()
}

fn from_row(row: &Row) -> Result<Purge, DatabaseError> {
    Ok(read_row!(row => Purge {
        job_id, state, owner, endpoint_id, endpoint_name, items_total, items_done, items_shared, items_needed, waiting_for,
        next_at, failures, last_error, worked_by, created_at, updated_at, ended_at,
    }))
}
