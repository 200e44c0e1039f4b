//! Reads and changes the webhooks that one event has at one endpoint, for the product's check of builds.

use std::collections::HashSet;

use jiff::Timestamp;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::events::EventKey;
use super::{Delivery, DeliveryStatus};
use crate::model::routing::{Webhook, private_name};
use crate::store::column;
use crate::store::publishing::routing::subscription;

/// The latest delivery of one of an event's webhooks.
#[derive(Clone, Debug)]
pub struct EventWebhook {
    /// Its id.
    pub delivery_id: Uuid,
    /// Its status.
    pub status: DeliveryStatus,
    /// Whether a worker skipped it because of the endpoint's `send`.
    pub is_withheld: bool,
    /// When its last attempt was recorded, if it has ended.
    pub ended_at: Option<Timestamp>,
    /// Those of that attempt, as `name: value` lines with lowercase names.
    pub response_headers: String,
}

/// Lists the webhooks in the order of their lane.
pub async fn list(database: &Database, endpoint_id: Uuid, event_id: Uuid) -> Result<Vec<EventWebhook>, DatabaseError> {
    statement!(LIST_WEBHOOKS = include_str!("sql/event_webhooks_list.sql"));
    let read = |row: &Row| -> Result<EventWebhook, DatabaseError> {
        let response_headers = String::from_utf8_lossy(row.try_get("response_headers")?).into_owned();
        Ok(read_row!(row => EventWebhook { delivery_id, status, is_withheld, ended_at; response_headers }))
    };
    fetch_planned(Plan::Indexed, database, &LIST_WEBHOOKS, &[&endpoint_id, &event_id]).await?.iter().map(read).collect()
}

/// For each of these events that has deliveries, one per endpoint. An event can be several webhooks, each of which can be
/// sent again under a new id. Of the latest delivery of each, this is the one that is furthest from arriving.
pub async fn decisive_deliveries(database: &Database, event_ids: &[Uuid]) -> Result<Vec<Vec<Uuid>>, DatabaseError> {
    statement!(FIND_DECISIVE_DELIVERIES = include_str!("sql/event_webhooks_decisive.sql"));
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
    let lane_ids = column(&skipped, |delivery| delivery.lane_id);
    let seqs = column(&skipped, |delivery| delivery.seq);
    fetch_planned(Plan::Indexed, database, &FIND_WITHHELD, &[&lane_ids, &seqs])
        .await?
        .iter()
        .map(|row| Ok(row.try_get(0)?))
        .collect()
}

/// Turns a pending redelivery into an ordinary delivery, which the worker then withholds. Unlike a skip, that works at
/// any position in the lane. Does nothing while a worker holds the lane, or to the replay of a dead letter. Idempotent.
pub async fn withdraw(client: &impl Sql, delivery_ids: &[Uuid]) -> Result<(), DatabaseError> {
    statement!(WITHDRAW_REDELIVERIES = include_str!("sql/event_webhooks_withdraw.sql"));
    client.run(&WITHDRAW_REDELIVERIES, &[&delivery_ids]).await.map(drop)
}

/// Gives the endpoint's deliveries of a webhook a new rendering. The endpoints of one format share the stored one, so
/// the new one is named `NAME:ENDPOINT_ID`. Does nothing in the native format. Idempotent.
pub async fn replace_body(
    client: &impl Sql,
    endpoint_id: Uuid,
    event: EventKey,
    webhook: &Webhook,
) -> Result<(), DatabaseError> {
    statement!(REPLACE_BODY = include_str!("sql/event_webhooks_replace_body.sql"));
    let subscription = subscription(client, endpoint_id).await?;
    let headers = subscription.stored_headers(webhook).map_err(DatabaseError::Unsuitable)?;
    let name = &webhook.name;
    let own_name = if *name == subscription.private_name() { name.clone() } else { private_name(name, endpoint_id) };
    let body = &webhook.body[..];
    let EventKey { event_id, created_at } = event;
    let format = &subscription.format;
    client
        .run(&REPLACE_BODY, &[&endpoint_id, &event_id, format, name, &own_name, &body, &headers, &created_at])
        .await
        .map(drop)
}
