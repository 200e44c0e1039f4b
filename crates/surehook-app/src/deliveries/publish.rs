//! Publishes an application's event.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use surehook_core::model::alerts::ALERT_KEYS;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_outbox::store::operate;
use surehook_outbox::{Error, Event};
use surehook_store::json;
use utoipa::ToSchema;
use uuid::Uuid;

use crate::{App, AppError};

/// The SQLSTATE class of a payload that is too large, or nested too deeply.
const LIMIT_EXCEEDED: &str = "54";

/// An event to deliver to every endpoint that subscribes to it.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PublishEvent {
    /// Up to 200 bytes. `RepositoryPushed` and types that begin with `surehook.` are reserved.
    event_type: String,
    /// The entity that the event is about, such as an order id. Up to 500 bytes.
    aggregate_id: String,
    /// The name that `GROUP/*` subscriptions match. Defaults to `aggregate_id`.
    aggregate_name: Option<String>,
    /// Events with the same key reach each endpoint in order. Defaults to `aggregate_id`.
    ordering_key: Option<String>,
    /// The body of the webhooks: any JSON value of up to 1 MiB, which is sent as it is written.
    #[schema(value_type = Value)]
    payload: Box<RawValue>,
}

/// An event that has been committed.
#[derive(Debug, Serialize, ToSchema)]
pub struct PublishedEvent {
    /// The same for every request with one idempotency key, event type and aggregate.
    event_id: Uuid,
}

/// Commits an event. A key that is repeated for its type and aggregate returns the first event's id, or fails if that
/// event was different.
pub async fn publish(app: &App, request: PublishEvent, key: Option<&str>) -> Result<PublishedEvent, AppError> {
    if request.event_type == EVENT_TYPE || request.event_type.starts_with("surehook.") {
        return Err(AppError::invalid(format!("The event type {} is reserved.", request.event_type))
            .hint("Use a type of your own, such as order.paid."));
    }
    if [request.aggregate_id.as_str(), request.ordering_key()].iter().any(|key| key.starts_with(ALERT_KEYS)) {
        return Err(AppError::invalid(format!(
            "Aggregate ids and ordering keys that begin with {ALERT_KEYS} are reserved."
        ))
        .hint("Use a key of your own, such as an order id."));
    }
    let mut event = Event::from_json(&request.event_type, &request.aggregate_id, request.payload.get())
        .aggregate_name(request.aggregate_name())
        .ordering_key(request.ordering_key());
    if let Some(key) = key {
        event = event.idempotency_key(key);
    }
    let event_id = commit(app, &event).await?;
    if key.is_some() && request.differs_from(app, event_id).await? {
        return Err(AppError::conflict(format!("The idempotency key belongs to a different event, {event_id}."))
            .hint("Nothing was published. Use a new key for each event."));
    }
    Ok(PublishedEvent { event_id })
}

async fn commit(app: &App, event: &Event) -> Result<Uuid, AppError> {
    let mut session = app.database.session().await?;
    let transaction = session.transaction().await?;
    let event_id = surehook_outbox::publish(&transaction, event).await.map_err(|error| match error {
        Error::Database(error) if !error.sqlstate().is_some_and(|state| state.starts_with(LIMIT_EXCEEDED)) => {
            error.into()
        }
        error => AppError::invalid(error.to_string()),
    })?;
    transaction.commit().await?;
    Ok(event_id)
}

impl PublishEvent {
    fn aggregate_name(&self) -> &str {
        self.aggregate_name.as_ref().unwrap_or(&self.aggregate_id)
    }

    fn ordering_key(&self) -> &str {
        self.ordering_key.as_ref().unwrap_or(&self.aggregate_id)
    }

    /// False if the stored event has expired.
    async fn differs_from(&self, app: &App, event_id: Uuid) -> Result<bool, AppError> {
        let Some((stored, payload)) = operate::show_event(&app.database, event_id).await? else { return Ok(false) };
        Ok(stored.event_type != self.event_type
            || stored.aggregate_id != self.aggregate_id
            || stored.aggregate_name != self.aggregate_name()
            || stored.ordering_key != self.ordering_key()
            || !json::is_equal(&app.database, &String::from_utf8_lossy(&payload), self.payload.get()).await?)
    }
}
