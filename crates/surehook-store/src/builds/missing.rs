//! Reads the builds that are missing, for their alerts.

use jiff::Timestamp;
use surehook_outbox::internal::endpoints::BuildDeadline;
use surehook_outbox::internal::read_row;
use surehook_outbox::internal::sql::{RunStatement as _, statement};
use surehook_outbox::store::{DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

/// The missing builds of one repository and class of refs at one endpoint that have started, or those that have not.
#[derive(Clone, Debug)]
pub struct Misses {
    pub endpoint_id: Uuid,
    pub repository_id: Uuid,
    pub repository: String,
    pub ref_class: Option<String>,
    pub has_started: bool,
    /// When the first of them started.
    pub first_started_at: Option<Timestamp>,
    pub builds: i64,
    pub newest_event_id: Uuid,
    pub newest_delivered_at: Timestamp,
    /// When the last build that worked began, of those that began before the newest missing one was delivered.
    pub worked_at: Option<Timestamp>,
}

/// The missing builds of these endpoints, by endpoint and newest first.
pub async fn list(client: &impl Sql, deadlines: &[BuildDeadline]) -> Result<Vec<Misses>, DatabaseError> {
    statement!(LIST_MISSES = include_str!("sql/missing.sql"));
    let ids = Vec::from_iter(deadlines.iter().map(|deadline| deadline.endpoint_id));
    let needs_no_result = Vec::from_iter(deadlines.iter().map(|deadline| deadline.result_within_s.is_none()));
    let read = |row: &Row| {
        Ok(read_row!(row => Misses {
            endpoint_id, repository_id, repository, has_started, builds, newest_event_id, newest_delivered_at, worked_at,
            first_started_at, ref_class,
        }))
    };
    client.fetch_all(&LIST_MISSES, &[&ids, &needs_no_result]).await?.iter().map(read).collect()
}
