//! Reads and changes the webhooks that one event has at one endpoint, for the product's check of builds.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::events::EventKey;
use crate::model::routing::{Webhook, private_name};
use crate::store::publishing::routing::subscription;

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
