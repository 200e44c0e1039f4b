//! Reads the webhooks that one event has at one endpoint.

use jiff::Timestamp;
use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::store::operate::DeliveryStatus;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// The latest delivery of one of an event's webhooks.
#[derive(Clone, Debug)]
pub struct EventWebhook {
    /// Its id.
    pub delivery_id: Uuid,
    /// Its status.
    pub status: DeliveryStatus,
    /// Why it was skipped, if it was.
    pub end_reason: Option<EndReason>,
    /// Whether it repeats an earlier delivery, under the same id or a new one.
    pub is_redelivery: bool,
    /// When its last attempt was recorded, if it has ended.
    pub ended_at: Option<Timestamp>,
    /// Those of that attempt, as `name: value` lines with lowercase names.
    pub response_headers: String,
}

impl EventWebhook {
    /// Whether it was skipped because of the endpoint's `send`.
    pub fn is_withheld(&self) -> bool {
        self.end_reason.is_some_and(EndReason::is_withheld)
    }
}

/// Lists the webhooks in the order of their lane.
pub async fn list(database: &Database, endpoint_id: Uuid, event_id: Uuid) -> Result<Vec<EventWebhook>, DatabaseError> {
    statement!(LIST_WEBHOOKS = include_str!("webhooks_list.sql"));
    let read = |row: &Row| -> Result<EventWebhook, DatabaseError> {
        let response_headers = String::from_utf8_lossy(row.try_get("response_headers")?).into_owned();
        Ok(
            read_row!(row => EventWebhook { delivery_id, status, end_reason, is_redelivery, ended_at; response_headers }),
        )
    };
    let rows = fetch_planned(Plan::Indexed, database, &LIST_WEBHOOKS, &[&endpoint_id, &event_id]).await?;
    rows.iter().map(read).collect()
}

/// For each of these events that has deliveries, one per endpoint. An event can be several webhooks, each of which can be
/// sent again under a new id. Of the latest delivery of each, this is the one that is furthest from arriving.
pub async fn decisive_deliveries(database: &Database, event_ids: &[Uuid]) -> Result<Vec<Vec<Uuid>>, DatabaseError> {
    statement!(FIND_DECISIVE_DELIVERIES = include_str!("webhooks_decisive.sql"));
    fetch_planned(Plan::Indexed, database, &FIND_DECISIVE_DELIVERIES, &[&event_ids])
        .await?
        .iter()
        .map(|row| Ok(row.try_get(0)?))
        .collect()
}

/// Those of the deliveries that are still stored with their events, and can therefore be sent again.
pub async fn stored_deliveries(database: &Database, ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    // Each `LIMIT 1` keeps its subquery a lookup.
    statement!(
        LIST_STORED_DELIVERIES = "
        SELECT b.delivery_id FROM unnest($1::uuid[]) AS b (delivery_id),
               LATERAL (SELECT event_id, event_created_at FROM outbox_deliveries
                         WHERE delivery_id = b.delivery_id LIMIT 1) AS d,
               LATERAL (SELECT FROM outbox_events
                         WHERE event_id = d.event_id AND created_at = d.event_created_at AND NOT is_erased LIMIT 1) AS e"
    );
    let rows = fetch_planned(Plan::Indexed, database, &LIST_STORED_DELIVERIES, &[&ids]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
