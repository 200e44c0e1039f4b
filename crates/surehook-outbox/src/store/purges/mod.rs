//! Creates, reads, cancels and resumes purges: the jobs that erase the history of a removed endpoint.
//!
//! They have their own table, because released programs fail on an unknown kind in `outbox_jobs`.

mod erase;
mod step;

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

pub use self::step::{PurgeStep, step};
use super::jobs::JobState;
use super::{Database, DatabaseError, read_row};

/// Replaces the URL of a purged endpoint. The domain is reserved, and never resolves.
const ERASED_URL: &str = "https://erased.invalid/";

/// A purge. Its items are payloads.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct Purge {
    pub job_id: Uuid,
    pub state: JobState,
    pub endpoint_id: Uuid,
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

const COLUMNS: &str = "j.job_id, j.state, j.endpoint_id,
    (SELECT p.name FROM endpoints AS p WHERE p.endpoint_id = j.endpoint_id) AS endpoint_name,
    j.items_total, j.items_done, j.items_shared, j.items_needed, j.waiting_for, j.next_at, j.failures, j.last_error,
    j.worked_by, j.created_at, j.updated_at, j.ended_at";

const RESUME: &str = "state = 'running', ended_at = NULL, failures = 0, next_at = clock_timestamp()";

/// Erases the URL of a removed endpoint, and creates the job that erases the rest. If the endpoint has an unfinished
/// purge, that continues instead. May be repeated.
pub async fn start(database: &Database, endpoint_id: Uuid) -> Result<Purge, DatabaseError> {
    let erase_settings = "
        UPDATE endpoints SET url = $2, ca_certificates = NULL, allowed_ranges = '{}', routing = NULL, gone_reason = NULL
         WHERE endpoint_id = $1 AND state = 'removed'";
    let create = format!(
        "INSERT INTO outbox_purges AS j (endpoint_id, items_total)
         SELECT $1, coalesce(sum(l.last_seq), 0) FROM outbox_lane_keys AS k JOIN outbox_lanes AS l USING (lane_id)
          WHERE k.endpoint_id = $1
             ON CONFLICT (endpoint_id) WHERE state <> 'done' DO UPDATE SET {RESUME}
         RETURNING {COLUMNS}"
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    if transaction.execute(erase_settings, &[&endpoint_id, &ERASED_URL]).await? == 0 {
        return Err(DatabaseError::Unsuitable(format!("cannot purge endpoint {endpoint_id}: it is not removed")));
    }
    let purge = from_row(&transaction.query_one(&create, &[&endpoint_id]).await?)?;
    transaction.commit().await?;
    Ok(purge)
}

/// Finds a purge by its job id.
pub async fn find(database: &Database, job_id: Uuid) -> Result<Option<Purge>, DatabaseError> {
    let sql = format!("SELECT {COLUMNS} FROM outbox_purges AS j WHERE j.job_id = $1");
    let row = database.session().await?.query_opt(&sql, &[&job_id]).await?;
    row.as_ref().map(from_row).transpose()
}

/// Lists purges, newest first, after the one with this `created_at` and `job_id`.
pub async fn list(
    database: &Database,
    state: Option<JobState>,
    limit: i64,
    after: Option<(Timestamp, Uuid)>,
) -> Result<Vec<Purge>, DatabaseError> {
    let sql = format!(
        "SELECT {COLUMNS} FROM outbox_purges AS j
          WHERE ($1::text IS NULL OR j.state = $1)
            AND ($3::timestamptz IS NULL OR j.created_at < $3 OR j.created_at = $3 AND j.job_id > $4)
          ORDER BY j.created_at DESC, j.job_id LIMIT $2"
    );
    let (created_at, job_id) = after.unzip();
    let session = database.session().await?;
    let rows = session.query(&sql, &[&state.map(JobState::as_str), &limit, &created_at, &job_id]).await?;
    rows.iter().map(from_row).collect()
}

/// Stops a running or failed purge after its current step. Returns `None` if there is no such purge.
pub async fn cancel(database: &Database, job_id: Uuid) -> Result<Option<Purge>, DatabaseError> {
    change(database, job_id, "state = 'cancelled', ended_at = clock_timestamp()", "'running', 'failed'").await
}

/// Continues a cancelled or failed purge from its cursor. Returns `None` if there is no such purge.
pub async fn resume(database: &Database, job_id: Uuid) -> Result<Option<Purge>, DatabaseError> {
    change(database, job_id, RESUME, "'cancelled', 'failed'").await
}

async fn change(database: &Database, job_id: Uuid, set: &str, states: &str) -> Result<Option<Purge>, DatabaseError> {
    let sql = format!(
        "UPDATE outbox_purges AS j SET {set}, waiting_for = NULL, updated_at = clock_timestamp()
          WHERE j.job_id = $1 AND j.state IN ({states}) RETURNING {COLUMNS}"
    );
    let row = database.session().await?.query_opt(&sql, &[&job_id]).await?;
    row.as_ref().map(from_row).transpose()
}

fn from_row(row: &Row) -> Result<Purge, DatabaseError> {
    Ok(read_row!(row => Purge {
        job_id, state, endpoint_id, endpoint_name, items_total, items_done, items_shared, items_needed, waiting_for,
        next_at, failures, last_error, worked_by, created_at, updated_at, ended_at,
    }))
}
