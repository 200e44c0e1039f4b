//! Collects a router's decisions for a batch of events, up to a size, and records them in one statement.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::enqueue::{Caller, Enqueued, NewEvent, Rendering, fan_out};
use super::routing::{COLUMNS, Router, read_subscription};
use crate::model::endpoint::NATIVE;
use crate::model::routing::{Decision, Event, Subscription, storable};

/// The routing settings that one decision loads, the smallest first. The job service routes the events of the remaining
/// endpoints, one endpoint at a time.
const ROUTING_BYTES_MAX: usize = 1024 * 1024;

/// Like [`enqueue_many`](super::enqueue::enqueue_many), but also creates the deliveries of routed endpoints in this
/// transaction. `renderings` are for the formats that `router` does not render.
pub async fn enqueue_routed(
    transaction: &Transaction<'_>,
    router: &dyn Router,
    events: &[NewEvent<'_>],
    renderings: &[Rendering<'_>],
) -> Result<Vec<Enqueued>, DatabaseError> {
    let mut routed = RoutedBatch::default();
    for batch in events.chunk_by(|a, b| audience(a) == audience(b)) {
        routed.route(transaction, router, batch, usize::MAX).await?;
    }
    routed.record(transaction, events, renderings).await
}

/// Events that are routed, but not recorded yet.
#[derive(Debug, Default)]
pub struct RoutedBatch {
    /// One value of `outbox_events.routes` per event.
    routes: Vec<Map<String, Value>>,
    /// Headers and body, by event, format and webhook name. `None` stands for the event's payload.
    bodies: BTreeMap<(usize, String, String), (String, Option<Bytes>)>,
    sizes: Vec<usize>,
}

impl RoutedBatch {
    /// Routes and appends the first of `events`, until they reach `bytes_max` in all formats; at least one. They must
    /// have the same type and aggregate.
    pub async fn route(
        &mut self,
        transaction: &Transaction<'_>,
        router: &dyn Router,
        events: &[NewEvent<'_>],
        bytes_max: usize,
    ) -> Result<(), DatabaseError> {
        let (subscriptions, mut decisions) = decide(transaction, router, events, bytes_max).await?;
        if decisions.is_empty() || bytes_max == usize::MAX {
            decisions.resize(events.len(), Vec::new());
        }
        for (event, decisions) in events.iter().zip(decisions) {
            let mut routes = Map::new();
            let mut size = event.payload.len();
            for (subscription, decision) in subscriptions.iter().zip(decisions) {
                routes.insert(subscription.endpoint_id.to_string(), summary(&decision));
                size += self.add_bodies(subscription, decision, event.payload)?;
            }
            self.routes.push(routes);
            self.sizes.push(size);
        }
        Ok(())
    }

    /// Gives an endpoint no delivery of the routed event at this position, whatever its format and the router's decision.
    #[doc(hidden)]
    pub fn exclude(&mut self, event: usize, endpoint_id: Uuid, reason: &str) {
        if let Some(routes) = self.routes.get_mut(event) {
            routes.insert(endpoint_id.to_string(), summary(&Decision::Skip(reason.into())));
        }
    }

    /// The bytes that each routed event will store, in all formats.
    pub fn sizes(&self) -> &[usize] {
        &self.sizes
    }

    /// Records `events`, which must be exactly the routed ones, if any were routed.
    pub async fn record(
        &self,
        transaction: &Transaction<'_>,
        events: &[NewEvent<'_>],
        renderings: &[Rendering<'_>],
    ) -> Result<Vec<Enqueued>, DatabaseError> {
        let mut renderings = renderings.to_vec();
        for ((event, format, webhook_name), (headers, body)) in &self.bodies {
            let body = body.as_deref().unwrap_or_else(|| events[*event].payload);
            renderings.push(Rendering { event: *event, format, webhook_name, headers, body });
        }
        let routes = self.routes.iter().any(|routes| !routes.is_empty()).then(|| json!(self.routes).to_string());
        fan_out(transaction, events, None, &renderings, Caller::Router { decisions: routes.as_deref() }).await
    }

    /// Adds the bodies of the next event that no other endpoint has supplied. Returns their size.
    fn add_bodies(
        &mut self,
        subscription: &Subscription,
        decision: Decision,
        payload: &[u8],
    ) -> Result<usize, DatabaseError> {
        let webhooks = match decision {
            Decision::Send(webhooks) if subscription.format != NATIVE => webhooks,
            _ => return Ok(0),
        };
        let mut size = 0;
        for webhook in webhooks {
            let key = (self.routes.len(), subscription.format.clone(), webhook.name.clone());
            if let Entry::Vacant(entry) = self.bodies.entry(key) {
                let headers = subscription.stored_headers(&webhook).map_err(DatabaseError::Unsuitable)?;
                size += headers.len() + webhook.body.len();
                entry.insert((headers, Some(webhook.body).filter(|body| body[..] != *payload)));
            }
        }
        Ok(size)
    }
}

/// The fields that determine which endpoints subscribe to an event.
fn audience<'a>(event: &NewEvent<'a>) -> (&'a str, &'a str, &'a str) {
    (event.event_type, event.aggregate_id, event.aggregate_name.unwrap_or(event.aggregate_id))
}

/// Asks the router about events that have the same audience. Returns nothing if no endpoint needs it.
async fn decide(
    transaction: &Transaction<'_>,
    router: &dyn Router,
    batch: &[NewEvent<'_>],
    bytes_max: usize,
) -> Result<(Vec<Subscription>, Vec<Vec<Decision>>), DatabaseError> {
    let Some((event_type, aggregate_id, aggregate_name)) = batch.first().map(audience) else {
        return Ok(Default::default());
    };
    statement!(LIST_ROUTED_SUBSCRIPTIONS = include_str!("sql/batch_subscriptions.sql"), COLUMNS, ROUTING_BYTES_MAX);
    let rows = transaction
        .fetch_all(&LIST_ROUTED_SUBSCRIPTIONS, &[&event_type, &aggregate_id, &aggregate_name, &router.formats()])
        .await?;
    let Some(first) = rows.first() else { return Ok(Default::default()) };
    let now = first.try_get("now")?;
    let mut subscriptions = Vec::with_capacity(rows.len());
    for row in &rows {
        match read_subscription(transaction, row) {
            // Without a decision, the lane is held until a job service can route the event.
            Err(DatabaseError::Unsuitable(error)) => {
                let endpoint: &str = row.try_get("name")?;
                tracing::warn!(endpoint, %error, "events wait until the endpoint's template can be decrypted");
            }
            subscription => subscriptions.push(subscription?),
        }
    }
    let events: Vec<_> = batch.iter().map(|event| Event::new(event_type, aggregate_id, event.payload, now)).collect();
    let decisions = router.route(transaction, &events, &subscriptions, bytes_max).await?;
    Ok((subscriptions, decisions))
}

/// A decision as `outbox_events.routes` stores it.
fn summary(decision: &Decision) -> Value {
    match decision {
        Decision::Send(webhooks) => json!({ "webhooks": crate::store::column(webhooks, |webhook| &webhook.name) }),
        Decision::Skip(reason) => json!({ "webhooks": [], "reason": storable(reason) }),
    }
}
