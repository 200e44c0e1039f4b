//! Routing settings of endpoints, and recording events together with a router's decisions.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::pin::Pin;

use serde_json::{Map, Value, json};
use tokio_postgres::Row;
use uuid::Uuid;

use super::encryption::Cipher;
use super::encryption::template::{self, TemplateSecrets};
use super::enqueue::{Enqueued, NewEvent, Rendering, fan_out};
use super::{DatabaseError, Sql, Transaction, read_row};
use crate::model::routing::{Decision, Event, Subscription, storable};
use crate::model::target::NATIVE;

const COLUMNS: &str = "e.endpoint_id, e.format, e.event_types, e.routing::text, e.key_id, e.template_secrets";

/// Decides which webhooks each event becomes for each routed endpoint.
pub trait Router: Send + Sync {
    /// Returns, for each event, one decision per subscription. Scope and event type are known to match.
    ///
    /// An error aborts the caller's transaction, so report a failed rendering with
    /// [`Webhook::failed`](crate::model::routing::Webhook::failed) instead.
    fn route<'a>(
        &'a self,
        transaction: &'a Transaction<'_>,
        events: &'a [Event<'a>],
        subscriptions: &'a [Subscription],
    ) -> Decisions<'a>;

    /// The formats that this router renders. [`enqueue_routed`] routes their endpoints even if they have no routing
    /// settings, because they would otherwise receive nothing.
    fn formats(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// The future that [`Router::route`] returns.
pub type Decisions<'a> = Pin<Box<dyn Future<Output = Result<Vec<Vec<Decision>>, DatabaseError>> + Send + 'a>>;

/// Replaces an endpoint's routing settings, a JSON object. `None` makes it an ordinary endpoint. May be repeated.
///
/// For the `template` format, a master key encrypts the member `template.path`, and the path of each webhook that has
/// the [private name](Subscription::private_name). Use a transaction if such an endpoint can be changed concurrently.
pub async fn set(client: &impl Sql, endpoint_id: Uuid, routing: Option<&str>) -> Result<(), DatabaseError> {
    let lock = format!("SELECT {COLUMNS} FROM endpoints AS e WHERE endpoint_id = $1 AND format = $2 FOR NO KEY UPDATE");
    if let Some(row) = client.query_opt(&lock, &[&endpoint_id, &template::FORMAT]).await? {
        let cipher = Cipher::with_key(client, row.try_get("key_id")?)?;
        return TemplateSecrets::from_row(client, &row)?.write(client, &cipher, endpoint_id, routing).await;
    }
    let sql = "UPDATE endpoints SET routing = $2::text::jsonb WHERE endpoint_id = $1";
    client.execute(sql, &[&endpoint_id, &routing]).await?;
    Ok(())
}

/// Reads the subscription of an endpoint. Fails if there is no such endpoint, or its template cannot be decrypted.
pub async fn subscription(client: &impl Sql, endpoint_id: Uuid) -> Result<Subscription, DatabaseError> {
    let sql = format!("SELECT {COLUMNS} FROM endpoints AS e WHERE endpoint_id = $1");
    read_subscription(client, &client.query_one(&sql, &[&endpoint_id]).await?)
}

/// Reads the subscriptions of these endpoints, in the same order. Unknown ids are left out.
pub async fn subscriptions(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Subscription>, DatabaseError> {
    let sql = format!(
        "SELECT {COLUMNS} FROM endpoints AS e
           JOIN unnest($1::uuid[]) WITH ORDINALITY AS p (endpoint_id, n) USING (endpoint_id) ORDER BY n"
    );
    client.query(&sql, &[&endpoint_ids]).await?.iter().map(|row| read_subscription(client, row)).collect()
}

/// Whether the endpoint's events must wait for a process that can decrypt its template.
pub(super) async fn is_unreadable(client: &impl Sql, endpoint_id: Option<Uuid>) -> Result<bool, DatabaseError> {
    match subscriptions(client, endpoint_id.as_slice()).await {
        Err(DatabaseError::Unsuitable(_)) => Ok(true),
        read => read.map(|_| false),
    }
}

/// Like [`enqueue_many`](super::enqueue::enqueue_many), but also creates the deliveries of routed endpoints in this
/// transaction. `renderings` are for the formats that `router` does not render.
pub async fn enqueue_routed(
    transaction: &Transaction<'_>,
    router: &dyn Router,
    events: &[NewEvent<'_>],
    renderings: &[Rendering<'_>],
) -> Result<Vec<Enqueued>, DatabaseError> {
    let mut routes = vec![Map::new(); events.len()];
    let mut bodies = BTreeMap::new();
    let mut offset = 0;
    for batch in events.chunk_by(|a, b| audience(a) == audience(b)) {
        let (subscriptions, decisions) = route(transaction, router, batch).await?;
        for (position, decisions) in (offset..offset + batch.len()).zip(decisions) {
            for (subscription, decision) in subscriptions.iter().zip(decisions) {
                routes[position].insert(subscription.endpoint_id.to_string(), summary(&decision));
                if let Decision::Send(webhooks) = decision
                    && subscription.format != NATIVE
                {
                    for webhook in webhooks {
                        let key = (position, subscription.format.clone(), webhook.name.clone());
                        if let Entry::Vacant(entry) = bodies.entry(key) {
                            let headers = subscription.stored_headers(&webhook).map_err(DatabaseError::Unsuitable)?;
                            entry.insert((headers, webhook.body));
                        }
                    }
                }
            }
        }
        offset += batch.len();
    }
    let mut renderings = renderings.to_vec();
    for ((event, format, webhook_name), (headers, body)) in &bodies {
        renderings.push(Rendering { event: *event, format, webhook_name, headers, body });
    }
    let routes = routes.iter().any(|routes| !routes.is_empty()).then(|| json!(routes).to_string());
    fan_out(transaction, events, None, &renderings, routes.as_deref()).await
}

/// The fields that determine which endpoints subscribe to an event.
fn audience<'a>(event: &NewEvent<'a>) -> (&'a str, &'a str, &'a str) {
    (event.event_type, event.aggregate_id, event.aggregate_name.unwrap_or(event.aggregate_id))
}

/// Routes a non-empty batch of events that have the same audience.
async fn route(
    transaction: &Transaction<'_>,
    router: &dyn Router,
    batch: &[NewEvent<'_>],
) -> Result<(Vec<Subscription>, Vec<Vec<Decision>>), DatabaseError> {
    let (event_type, aggregate_id, aggregate_name) = audience(&batch[0]);
    let sql = format!(
        "SELECT {COLUMNS}, e.name, now()
           FROM outbox_subscribed_endpoints($1, $2, $3) AS s JOIN endpoints AS e USING (endpoint_id)
          WHERE s.routed OR s.format = ANY ($4)"
    );
    let rows = transaction.query(&sql, &[&event_type, &aggregate_id, &aggregate_name, &router.formats()]).await?;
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
    let decisions = router.route(transaction, &events, &subscriptions).await?;
    Ok((subscriptions, decisions))
}

/// A decision as `outbox_events.routes` stores it.
fn summary(decision: &Decision) -> Value {
    match decision {
        Decision::Send(webhooks) => json!({ "webhooks": super::column(webhooks, |webhook| &webhook.name) }),
        Decision::Skip(reason) => json!({ "webhooks": [], "reason": storable(reason) }),
    }
}

fn read_subscription(client: &impl Sql, row: &Row) -> Result<Subscription, DatabaseError> {
    let secrets = TemplateSecrets::from_row(client, row)?;
    Ok(read_row!(row => Subscription {
        endpoint_id, format, event_types;
        routing: secrets.reveal(row.try_get("routing")?)?,
        path_keys: secrets.into_active_keys(),
    }))
}
