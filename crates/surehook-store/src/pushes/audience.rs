//! Finds the endpoints that receive an event, and the facts that explain why others do not.

use serde::{Deserialize, Serialize};
use surehook_outbox::store::operate::Event;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// How an endpoint relates to an event.
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct EndpointMatch {
    /// The endpoint's id.
    pub endpoint_id: Uuid,
    /// The endpoint's name.
    pub name: String,
    /// Its deliveries of the event.
    pub deliveries: Vec<DeliveryStatus>,
    /// Why the router skipped the event when it was recorded.
    pub recorded_reason: Option<String>,
    /// Its scope includes the event's aggregate.
    pub is_in_scope: bool,
    /// It subscribes to the event's type.
    pub is_subscribed: bool,
    /// It was added after the event.
    pub is_newer: bool,
    /// The event waits for a backfill or a router.
    pub is_lane_held: bool,
    /// The event awaits fan-out.
    pub is_staged: bool,
}

/// The status of one delivery.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeliveryStatus {
    /// The delivery's id.
    pub delivery_id: Uuid,
    /// Which of the event's webhooks it carries.
    pub webhook_name: String,
    /// The value of `outbox_status.status`.
    pub status: String,
}

/// Relates the event to every endpoint that exists or has a delivery of it.
pub async fn endpoint_matches(client: &impl Sql, event: &Event) -> Result<Vec<EndpointMatch>, DatabaseError> {
    statement!(MATCH_ENDPOINTS = include_str!("sql/audience_matches.sql"));
    let row = client.fetch_one(&MATCH_ENDPOINTS, &[&event.event_id, &event.created_at]).await?;
    serde_json::from_str(row.try_get(0)?)
        .map_err(|error| DatabaseError::Unsuitable(format!("cannot read the endpoints of the event: {error}")))
}
