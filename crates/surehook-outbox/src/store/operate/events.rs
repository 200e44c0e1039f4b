//! Reads `outbox_events`.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::endpoints::scoped_events::IS_BUILT_IN;

/// A row of `outbox_events`, without the payload.
#[derive(Clone, Debug, serde::Serialize)]
#[expect(missing_docs, reason = "each field is the column of the same name, which the schema comments")]
pub struct Event {
    pub event_id: Uuid,
    pub event_type: String,
    pub aggregate_id: String,
    pub aggregate_name: String,
    pub ordering_key: String,
    pub created_at: Timestamp,
    /// Size of the payload.
    pub payload_bytes: i32,
    /// The number of deliveries, excluding replays.
    pub deliveries: i64,
}

/// The whole key of a stored event. An id alone can name several, because an application may use it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventKey {
    /// The event's id.
    pub event_id: Uuid,
    /// When it was stored.
    pub created_at: Timestamp,
}

impl Event {
    pub(crate) fn key(&self) -> EventKey {
        EventKey { event_id: self.event_id, created_at: self.created_at }
    }
}

/// Selects events. All conditions that are set must match.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Of this aggregate.
    pub aggregate_id: Option<String>,
    /// Of this type.
    pub event_type: Option<String>,
    /// Created at or after this time.
    pub since: Option<Timestamp>,
    /// The payload contains these bytes. Only the newest [`SCANNED_MAX`] events that match the rest are searched.
    pub payload_contains: Option<Vec<u8>>,
    /// Maximum number of rows, capped at [`LIMIT_MAX`](super::LIMIT_MAX).
    pub limit: i64,
}

/// The maximum number of payloads that one search reads.
pub const SCANNED_MAX: i64 = 20_000;

/// The columns of an [`Event`], from the row `e` of `outbox_events`.
pub(in crate::store) const COLUMNS: &str = "
    e.event_id, e.event_type, e.aggregate_id, e.aggregate_name, e.ordering_key, e.created_at,
    octet_length(e.payload) AS payload_bytes,
    (SELECT count(*) FROM outbox_deliveries AS d WHERE d.event_id = e.event_id AND NOT d.replay) AS deliveries";

// The stored or staged event `$1`, with its payload if `$2`. The second list has the order of `COLUMNS`.
statement!(
    FIND_EVENT = "
    SELECT {COLUMNS}, CASE WHEN $2 THEN e.payload END AS payload
      FROM outbox_events AS e WHERE e.event_id = $1
    UNION ALL
    SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, staged_at, octet_length(payload), 0,
           CASE WHEN $2 THEN payload END
      FROM outbox_staged_events WHERE event_id = $1 AND NOT EXISTS (SELECT FROM outbox_events WHERE event_id = $1)
    ORDER BY created_at DESC LIMIT 1",
    COLUMNS
);

// The stored event `$1` of the time `$2` unless it is erased, with its payload if `$3`.
statement!(
    FIND_BY_KEY = "
    SELECT {COLUMNS}, CASE WHEN $3 THEN e.payload END AS payload
      FROM outbox_events AS e WHERE e.event_id = $1 AND e.created_at = $2 AND NOT e.is_erased",
    COLUMNS
);

/// Returns an event, or `None` if it has expired or was erased.
pub async fn find_by_key(database: &Database, key: EventKey) -> Result<Option<Event>, DatabaseError> {
    let row = database.session().await?.fetch_optional(&FIND_BY_KEY, &[&key.event_id, &key.created_at, &false]).await?;
    row.as_ref().map(from_row).transpose()
}

/// Like [`find_by_key`], for the payload.
pub(super) async fn payload_by_key(database: &Database, key: EventKey) -> Result<Option<Vec<u8>>, DatabaseError> {
    let row = database.session().await?.fetch_optional(&FIND_BY_KEY, &[&key.event_id, &key.created_at, &true]).await?;
    row.map(|row| Ok(row.try_get("payload")?)).transpose()
}

/// The event's position among those with its time, or 0 if it is staged or has expired.
pub async fn position(database: &Database, event: &Event) -> Result<i32, DatabaseError> {
    statement!(
        READ_POSITION =
            "SELECT coalesce(max(position_in_call), 0) FROM outbox_events WHERE event_id = $1 AND created_at = $2"
    );
    let row = database.session().await?.fetch_one(&READ_POSITION, &[&event.event_id, &event.created_at]).await?;
    Ok(row.try_get(0)?)
}

/// The newest push or forge's event with this id. An application's event can have the same id, but not such a type.
pub async fn find_built_in(database: &Database, event_id: Uuid) -> Result<Option<Event>, DatabaseError> {
    statement!(
        FIND_BUILT_IN = "
        SELECT {COLUMNS} FROM outbox_events AS e WHERE e.event_id = $1 AND {IS_BUILT_IN}
         ORDER BY e.created_at DESC LIMIT 1",
        COLUMNS,
        IS_BUILT_IN
    );
    let row = database.session().await?.fetch_optional(&FIND_BUILT_IN, &[&event_id]).await?;
    row.as_ref().map(from_row).transpose()
}

/// Returns an event and its payload, or `None` if the id is unknown or expired. Of several with one id, it is the newest.
pub async fn show_event(database: &Database, event_id: Uuid) -> Result<Option<(Event, Vec<u8>)>, DatabaseError> {
    let row = database.session().await?.fetch_optional(&FIND_EVENT, &[&event_id, &true]).await?;
    row.map(|row| Ok((from_row(&row)?, row.try_get("payload")?))).transpose()
}

/// Like [`show_event`], without the payload.
pub async fn find_event(database: &Database, event_id: Uuid) -> Result<Option<Event>, DatabaseError> {
    let row = database.session().await?.fetch_optional(&FIND_EVENT, &[&event_id, &false]).await?;
    row.as_ref().map(from_row).transpose()
}

pub(in crate::store) fn from_row(row: &Row) -> Result<Event, DatabaseError> {
    Ok(read_row!(row => Event {
        event_id, event_type, aggregate_id, aggregate_name, ordering_key, created_at, payload_bytes, deliveries,
    }))
}
