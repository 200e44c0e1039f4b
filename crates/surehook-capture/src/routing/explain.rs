//! Explains why an endpoint has no delivery of an event.

use std::collections::HashMap;

use surehook_core::model::outcome::delivery::Absence;
use surehook_outbox::model::routing::{self, Decision};
use surehook_outbox::store::operate::Event;
use surehook_outbox::store::operate::bodies::load_payload;
use surehook_outbox::store::publishing::routing::subscriptions;
use surehook_runtime::{Database, DatabaseError, admission};
use surehook_store::pushes::audience::EndpointMatch;
use uuid::Uuid;

use super::rule::Rule;
use super::source::{Identities, Source};

/// Explains each endpoint that has no delivery, by id. The number of queries does not depend on theirs.
pub async fn absences(
    database: &Database,
    event: &Event,
    endpoints: &[EndpointMatch],
) -> Result<HashMap<Uuid, Absence>, DatabaseError> {
    let absent = || endpoints.iter().filter(|endpoint| endpoint.deliveries.is_empty());
    let undecided = absent().filter(|endpoint| exclusion(event, endpoint).is_none());
    let undecided = Vec::from_iter(undecided.map(|endpoint| endpoint.endpoint_id));
    let mut skipped = admission::transient(skipped(database, event, &undecided)).await?;
    let explain = |endpoint: &EndpointMatch| {
        let reason = exclusion(event, endpoint).or_else(|| skipped.remove(&endpoint.endpoint_id));
        (endpoint.endpoint_id, reason.map_or_else(|| unsent(event, endpoint), Absence::Filtered))
    };
    Ok(absent().map(explain).collect())
}

/// Prefers the reason that was recorded with the event, because the settings may have changed since.
fn exclusion(event: &Event, endpoint: &EndpointMatch) -> Option<String> {
    if endpoint.recorded_reason.is_some() {
        return endpoint.recorded_reason.clone();
    }
    if !endpoint.is_in_scope {
        return Some(format!("{} is outside the endpoint's scope", event.aggregate_name));
    }
    (!endpoint.is_subscribed).then(|| format!("not subscribed to the event type {}", event.event_type))
}

/// The reason of each endpoint whose current filter and format skip the event.
async fn skipped(database: &Database, stored: &Event, ids: &[Uuid]) -> Result<HashMap<Uuid, String>, DatabaseError> {
    let mut reasons = HashMap::new();
    let payload = if ids.is_empty() { None } else { load_payload(database, stored).await? };
    let Some(payload) = payload else { return Ok(reasons) };
    let session = database.session().await?;
    let event = routing::Event::new(&stored.event_type, &stored.aggregate_id, &payload, stored.created_at);
    let subscriptions = subscriptions(&session, ids).await?;
    let mut source = Source::load(&session, event, &subscriptions, &mut Identities::new()).await?;
    drop(session);
    for subscription in &subscriptions {
        if let Decision::Skip(reason) = Rule::new(subscription).decide(&mut source) {
            reasons.insert(subscription.endpoint_id, reason);
        }
        // Rendering does not otherwise yield.
        tokio::task::yield_now().await;
    }
    Ok(reasons)
}

/// Why an endpoint whose settings include the event has no delivery.
fn unsent(event: &Event, endpoint: &EndpointMatch) -> Absence {
    if endpoint.is_staged {
        return Absence::Waiting("waiting for a worker to fan it out".into());
    }
    if endpoint.is_lane_held {
        return Absence::Waiting("waiting for a worker or a running backfill to enqueue it".into());
    }
    let cause = if endpoint.is_newer { "was added after the event" } else { "did not match at the time" };
    Absence::Missed(format!(
        "the endpoint {cause}; send it with: surehook endpoint backfill {} --since {}",
        endpoint.name, event.created_at
    ))
}
