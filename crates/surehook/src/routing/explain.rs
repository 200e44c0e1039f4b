//! Explains why an endpoint has no delivery of an event.

use surehook_outbox::model::routing::Decision;
use surehook_outbox::store::audience::EndpointMatch;
use surehook_outbox::store::operate::Event;
use surehook_outbox::{Database, DatabaseError};

use super::preview;

/// Prefers the reason that was recorded with the event, because the settings may have changed since.
pub(crate) async fn reason(
    database: &Database,
    event: &Event,
    endpoint: &EndpointMatch,
) -> Result<String, DatabaseError> {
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
