//! Creates, reads, cancels and resumes purges: the jobs that erase the history of a removed endpoint or of an owner.
//!
//! They have their own table, because released programs fail on an unknown kind in `outbox_jobs`.

mod conditions;
mod erase;
mod owner;
mod payloads;
mod step;

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use self::conditions::IS_OF_OWNER;
pub use self::step::{PurgeStep, step};
use super::jobs::JobState;
use super::{Database, DatabaseError, Sql, column, read_row, scoped_events};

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

const COLUMNS: &str = "j.job_id, j.state, j.owner, j.endpoint_id,
    (SELECT p.name FROM endpoints AS p WHERE p.endpoint_id = j.endpoint_id) AS endpoint_name,
    j.items_total, j.items_done, j.items_shared, j.items_needed, j.waiting_for, j.next_at, j.failures, j.last_error,
    j.worked_by, j.created_at, j.updated_at, j.ended_at";

const RESUME: &str = "state = 'running', ended_at = NULL, failures = 0, next_at = clock_timestamp()";

/// The assignments that erase the settings of a removed endpoint. `$2` is [`ERASED_URL`].
const ERASED_SETTINGS: &str =
    "url = $2, ca_certificates = NULL, allowed_ranges = '{}', routing = NULL, gone_reason = NULL";

/// Erases the URL of a removed endpoint, and creates the job that erases the rest. If the endpoint has an unfinished
/// purge, that continues instead. May be repeated.
pub async fn start(database: &Database, endpoint_id: Uuid) -> Result<Purge, DatabaseError> {
    let erase_settings = format!("UPDATE endpoints SET {ERASED_SETTINGS} WHERE endpoint_id = $1 AND state = 'removed'");
    let create = format!(
        "INSERT INTO outbox_purges (endpoint_id, items_total)
         SELECT $1, coalesce(sum(l.last_seq), 0) FROM outbox_lane_keys AS k JOIN outbox_lanes AS l USING (lane_id)
          WHERE k.endpoint_id = $1
             ON CONFLICT (endpoint_id) WHERE state <> 'done' DO UPDATE SET {RESUME}
         RETURNING job_id"
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    if transaction.execute(&erase_settings, &[&endpoint_id, &ERASED_URL]).await? == 0 {
        return Err(DatabaseError::Unsuitable(format!("cannot purge endpoint {endpoint_id}: it is not removed")));
    }
    let job_id: Uuid = transaction.query_one(&create, &[&endpoint_id]).await?.try_get(0)?;
    let purge = from_row(&transaction.query_one(&set_boundary(), &[&job_id]).await?)?;
    transaction.commit().await?;
    Ok(purge)
}

/// Erases the URLs of an owner's removed endpoints, and creates the job that erases their history and the events under
/// `OWNER/`. If the owner has an unfinished purge, that starts again instead. May be repeated.
pub async fn start_for_owner(database: &Database, owner: &str) -> Result<Purge, DatabaseError> {
    let erase_settings =
        format!("UPDATE endpoints SET {ERASED_SETTINGS} WHERE owner = $1 AND state = 'removed' RETURNING endpoint_id");
    let create = format!(
        "INSERT INTO outbox_purges (owner, owner_endpoint_ids, items_total) VALUES ($1, $2, 0)
             ON CONFLICT (owner) WHERE state <> 'done' DO UPDATE
            SET {RESUME}, owner_endpoint_ids = $2, endpoints_done = 0, transactions_before = DEFAULT,
                phase = DEFAULT, after_key = DEFAULT, after_seq = DEFAULT, after_at = NULL, waiting_for = NULL
         RETURNING job_id"
    );
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoints = transaction.query(&erase_settings, &[&owner, &ERASED_URL]).await?;
    let endpoint_ids = column(&endpoints, |endpoint| endpoint.get::<_, Uuid>(0));
    let job_id: Uuid = transaction.query_one(&create, &[&owner, &endpoint_ids]).await?.try_get(0)?;
    let purge = from_row(&transaction.query_one(&set_boundary(), &[&job_id]).await?)?;
    transaction.commit().await?;
    Ok(purge)
}

/// The statement that makes purge `$1` cover the events that have been published by now.
///
/// The clock is read after the snapshot is taken, so an event is either still staged in it or has an earlier time. An
/// owner's newest event is later only if the clock was set back.
fn set_boundary() -> String {
    let staged = conditions::staged_events();
    let has_earlier_id = scoped_events::has_earlier_id!();
    format!(
        "WITH boundary AS MATERIALIZED (
             SELECT j.owner, j.endpoint_id,
                    greatest(clock_timestamp(),
                             (SELECT e.created_at FROM outbox_events AS e WHERE j.owner IS NOT NULL AND {IS_OF_OWNER}
                               ORDER BY e.created_at DESC LIMIT 1)) AS published_until
               FROM outbox_purges AS j WHERE j.job_id = $1
         )
         UPDATE outbox_purges AS j
            SET (published_until, staged_event_ids) = (
                    SELECT j.published_until, ARRAY(SELECT e.event_id FROM ({staged}) AS e WHERE NOT {has_earlier_id})
                      FROM boundary AS j)
          WHERE j.job_id = $1
         RETURNING {COLUMNS}"
    )
}

/// The endpoints of the erased owners with this name. They do not belong to its current owner.
pub async fn erased_endpoint_ids(database: &Database, owner: &str) -> Result<Vec<Uuid>, DatabaseError> {
    let sql = "SELECT ARRAY(SELECT DISTINCT unnest(owner_endpoint_ids) FROM outbox_purges WHERE owner = $1)";
    Ok(database.session().await?.query_one(sql, &[&owner]).await?.try_get(0)?)
}

/// Whether an event of an erased owner with this name awaits fan-out.
pub(super) async fn has_staged_events_of_erased(client: &impl Sql, owner: &str) -> Result<bool, DatabaseError> {
    let staged = conditions::staged_events();
    let sql = format!("SELECT FROM outbox_purges AS j WHERE j.owner = $1 AND j.state <> 'done' AND EXISTS ({staged})");
    Ok(client.query_opt(&sql, &[&owner]).await?.is_some())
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
        job_id, state, owner, endpoint_id, endpoint_name, items_total, items_done, items_shared, items_needed, waiting_for,
        next_at, failures, last_error, worked_by, created_at, updated_at, ended_at,
    }))
}
