//! Groups the failing, waiting and dead deliveries of endpoints by repository and cause, for the alerts about them.

use jiff::Timestamp;
use surehook_outbox::model::purpose::Purpose;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use uuid::Uuid;

/// One call reads about this many deliveries, however many endpoints fail.
const SAMPLE_MAX: usize = 10_000;
const SAMPLE_PER_ENDPOINT_MIN: usize = 20;
const SAMPLE_PER_ENDPOINT_MAX: usize = 1_000;
/// Payloads are read for about this many groups in one call, and at least for the newest and oldest of each endpoint.
const PAYLOADS_MAX: usize = 50;
/// A push names its ref within this many bytes.
const PAYLOAD_START_BYTES: i32 = 16 * 1024;

/// The deliveries to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undelivered {
    /// The first delivery of each lane that has work, whether or not it has been tried.
    Pending,
    /// The dead letters, including those whose replay is pending.
    DeadLetters,
}

/// The deliveries to one endpoint that have the same source, refs and cause. The fields describe the latest of them.
#[derive(Clone, Debug)]
pub struct FailureGroup {
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// The id of the repository, or `type:` and the type of an application's events.
    pub source: String,
    /// Whether the source is a repository.
    pub is_repository: bool,
    /// `default_branch`, `tags` or `other`. Only the failed deliveries of a repository have one.
    pub ref_class: Option<String>,
    /// Its last three attempts, and those of their last minute, did not all fail in the same way.
    pub is_cause_changing: bool,
    /// The code of the cause. `None` if no attempt has failed.
    pub cause: Option<String>,
    /// The number of deliveries.
    pub deliveries: i64,
    /// The delivery's id.
    pub delivery_id: Uuid,
    /// The event's type.
    pub event_type: String,
    /// The name of its aggregate.
    pub aggregate_name: String,
    /// The first bytes of its payload. Only the newest groups have them.
    pub payload_start: Option<Vec<u8>>,
    /// Why it became a dead letter.
    pub reason: Option<String>,
    /// When it began to fail.
    pub failed_at: Timestamp,
    /// When it was last tried.
    pub tried_at: Option<Timestamp>,
    /// When a delivery from the same source last succeeded before that.
    pub worked_at: Option<Timestamp>,
    /// The longest time that one of them has been failing or waiting for retries, in seconds.
    pub failing_s: f64,
    /// The age of the oldest, in seconds.
    pub age_s: f64,
    /// Later deliveries wait behind one of them.
    pub has_later: bool,
    /// All of them are being replayed.
    pub is_replaying: bool,
    /// The endpoint is paused, so `cause` describes the past.
    pub is_paused: bool,
    /// The endpoint may have further groups, outside the sample.
    pub is_partial: bool,
}

/// SQL for the time that the head of lane `l` has waited for the retries of the deliveries before it.
pub(super) const WAITED_FOR_RETRIES: Fragment = fragment!(include_str!("failures_waited_for_retries.sql"));

/// The heads of up to `$2` lanes of each of the endpoints `$1`.
const PENDING: Fragment = fragment!(include_str!("failures_pending.sql"), WAITED_FOR_RETRIES);

/// The dead letters of the endpoints `$1`, up to `$2` for each endpoint and state.
const DEAD_LETTERS: Fragment = fragment!(include_str!("failures_dead_letters.sql"));

/// Groups a sample of the deliveries of these endpoints, by endpoint and newest first.
pub async fn groups(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
    which: Undelivered,
) -> Result<Vec<FailureGroup>, DatabaseError> {
    if endpoint_ids.is_empty() {
        return Ok(Vec::new());
    }
    statement!(GROUP_PENDING = include_str!("failures_groups.sql"), SAMPLE = PENDING);
    statement!(GROUP_DEAD_LETTERS = include_str!("failures_groups.sql"), SAMPLE = DEAD_LETTERS);
    let statement = match which {
        Undelivered::Pending => &GROUP_PENDING,
        Undelivered::DeadLetters => &GROUP_DEAD_LETTERS,
    };
    let limit = (SAMPLE_MAX / endpoint_ids.len()).clamp(SAMPLE_PER_ENDPOINT_MIN, SAMPLE_PER_ENDPOINT_MAX) as i64;
    let payloads = (PAYLOADS_MAX / endpoint_ids.len()).max(1) as i64;
    let read = |row: &tokio_postgres::Row| {
        let stored_success_at: Option<Timestamp> = row.try_get("worked_at")?;
        let worked_at = stored_success_at.max(row.try_get("expired_success_at")?);
        Ok(read_row!(row => FailureGroup {
            endpoint_id, source, cause, deliveries, event_type, aggregate_name, payload_start, reason, failed_at, tried_at,
            failing_s, age_s, has_later, is_replaying, is_partial, is_repository, ref_class, is_cause_changing,
            is_paused, delivery_id;
            worked_at
        }))
    };
    client
        .fetch_all(statement, &[&endpoint_ids, &limit, &payloads, &PAYLOAD_START_BYTES])
        .await?
        .iter()
        .map(read)
        .collect()
}

/// An endpoint whose latest requests failed.
#[derive(Clone, Debug)]
pub struct FailingEndpoint {
    /// Its id.
    pub endpoint_id: Uuid,
    /// Its name.
    pub name: String,
    /// What it is for, and whose it is.
    pub purpose: Purpose,
    /// It is paused, which is a failure only for an alert endpoint.
    pub is_paused: bool,
    /// A worker has stopped sending it anything but probes.
    pub is_circuit_open: bool,
    /// How long a pending delivery has been failing, in seconds. `None` if there is no such delivery.
    pub failing_s: Option<f64>,
    /// Nothing has succeeded since its latest dead letter.
    pub is_dead: bool,
    /// The status of a failed request, if there was a response.
    pub status: Option<i32>,
}

/// Lists the active endpoints that are failing, and the paused alert endpoints, by name.
pub async fn failing(client: &impl Sql) -> Result<Vec<FailingEndpoint>, DatabaseError> {
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => FailingEndpoint {
            endpoint_id, name, purpose, is_paused, is_circuit_open, failing_s, is_dead, status,
        }))
    };
    statement!(LIST_FAILING = include_str!("failures_failing.sql"), WAITED_FOR_RETRIES);
    client.fetch_all(&LIST_FAILING, &[]).await?.iter().map(read).collect()
}

/// Those of these endpoints that have an owner.
pub async fn with_owner(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_WITH_OWNER = "SELECT endpoint_id FROM endpoints WHERE endpoint_id = ANY ($1) AND owner IS NOT NULL"
    );
    client.fetch_column(&LIST_WITH_OWNER, &[&endpoint_ids]).await
}
