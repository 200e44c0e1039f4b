//! Reads the webhooks that one event has at one endpoint.

use std::collections::HashSet;

use jiff::Timestamp;
use surehook_outbox::model::send_mode::WITHHELD_BY_GATE;
use surehook_outbox::store::operate::{Delivery, DeliveryStatus};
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
    /// Whether a worker skipped it because of the endpoint's `send`.
    pub is_withheld: bool,
    /// Whether that was the decision of a gate.
    pub is_withheld_by_gate: bool,
    /// Whether it repeats an earlier delivery, under the same id or a new one.
    pub is_redelivery: bool,
    /// When its last attempt was recorded, if it has ended.
    pub ended_at: Option<Timestamp>,
    /// Those of that attempt, as `name: value` lines with lowercase names.
    pub response_headers: String,
}

/// Lists the webhooks in the order of their lane.
pub async fn list(database: &Database, endpoint_id: Uuid, event_id: Uuid) -> Result<Vec<EventWebhook>, DatabaseError> {
    statement!(LIST_WEBHOOKS = include_str!("webhooks_list.sql"));
    let read = |row: &Row| -> Result<EventWebhook, DatabaseError> {
        let response_headers = String::from_utf8_lossy(row.try_get("response_headers")?).into_owned();
        Ok(
            read_row!(row => EventWebhook { delivery_id, status, is_withheld, is_withheld_by_gate, is_redelivery, ended_at; response_headers }),
        )
    };
    let rows =
        fetch_planned(Plan::Indexed, database, &LIST_WEBHOOKS, &[&endpoint_id, &event_id, &WITHHELD_BY_GATE]).await?;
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

/// The ids of those deliveries that a worker skipped because of the endpoint's `send`.
pub async fn withheld_among(database: &Database, deliveries: &[&Delivery]) -> Result<HashSet<Uuid>, DatabaseError> {
    let mut skipped = deliveries.to_vec();
    skipped.retain(|delivery| delivery.status == DeliveryStatus::Skipped);
    if skipped.is_empty() {
        return Ok(HashSet::new());
    }
    // `OFFSET 0` reads the attempts by position, and not through the index of all skipped attempts.
    statement!(
        FIND_WITHHELD = "
        SELECT a.delivery_id
          FROM unnest($1::bigint[], $2::bigint[]) AS d (lane_id, seq),
               LATERAL (SELECT delivery_id, ends, cause_code, worker FROM outbox_attempts
                         WHERE lane_id = d.lane_id AND seq = d.seq OFFSET 0) AS a
         WHERE outbox_is_withheld(a.ends, a.cause_code, a.worker)"
    );
    let lane_ids = Vec::from_iter(skipped.iter().map(|delivery| delivery.lane_id));
    let seqs = Vec::from_iter(skipped.iter().map(|delivery| delivery.seq));
    fetch_planned(Plan::Indexed, database, &FIND_WITHHELD, &[&lane_ids, &seqs])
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
