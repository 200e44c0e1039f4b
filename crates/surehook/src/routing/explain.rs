//! Explains which endpoints got an event, and why the others did not.

use serde::Serialize;
use surehook_outbox::model::routing::Decision;
use surehook_outbox::store::audience::{self, DeliveryStatus, EndpointMatch};
use surehook_outbox::store::operate::Event;
use surehook_outbox::{Database, DatabaseError};
use uuid::Uuid;

use super::preview;

/// The outcome of an event at one endpoint.
#[derive(Debug, Serialize)]
pub(crate) struct RoutingOutcome {
    pub(crate) endpoint_id: Uuid,
    pub(crate) name: String,
    pub(crate) deliveries: Vec<DeliveryStatus>,
    /// Why there is no delivery.
    pub(crate) reason: Option<String>,
}

/// The outcome at every endpoint that exists or has a delivery of the event. Those in scope come first.
pub(crate) async fn outcomes(database: &Database, event: &Event) -> Result<Vec<RoutingOutcome>, DatabaseError> {
    let endpoints = audience::endpoint_matches(&database.session().await?, event).await?;
    let mut outcomes = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints {
        let reason =
            if endpoint.deliveries.is_empty() { Some(reason(database, event, &endpoint).await?) } else { None };
        let EndpointMatch { endpoint_id, name, deliveries, .. } = endpoint;
        outcomes.push(RoutingOutcome { endpoint_id, name, deliveries, reason });
    }
    Ok(outcomes)
}

/// Prefers the reason that was recorded with the event, because the settings may have changed since.
async fn reason(database: &Database, event: &Event, endpoint: &EndpointMatch) -> Result<String, DatabaseError> {
    if let Some(reason) = &endpoint.recorded_reason {
        return Ok(reason.clone());
    }
    if !endpoint.is_in_scope {
        return Ok(format!("{} is outside the endpoint's scope", event.aggregate_name));
    }
    if !endpoint.is_subscribed {
        return Ok(format!("not subscribed to the event type {}", event.event_type));
    }
    if let Some(Decision::Skip(reason)) = preview::decide(database, endpoint.endpoint_id, event.event_id).await? {
        return Ok(reason);
    }
    if endpoint.is_staged {
        return Ok("waiting for a worker to fan it out".into());
    }
    if endpoint.is_lane_held {
        return Ok("waiting for a worker or a running backfill to enqueue it".into());
    }
    let cause = if endpoint.is_newer { "was added after the event" } else { "did not match at the time" };
    Ok(format!(
        "the endpoint {cause}; send it with: surehook endpoint backfill {} --since {}",
        endpoint.name, event.created_at
    ))
}
