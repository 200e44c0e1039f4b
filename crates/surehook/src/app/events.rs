//! Lists and shows events.

use base64::Engine as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use surehook_outbox::store::operate::{self, Event, EventFilter};
use utoipa::ToSchema;
use uuid::Uuid;

use super::pushes::{PushSummary, Pushes, Search};
use super::time::{self, TimeSpec};
use super::{App, AppError, Page, PageRequest, filters};
use crate::routing::explain::{self, Outcome};

/// Selects events. `commit` and `ref` search the newest 20,000 events that match the other conditions.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct EventQuery {
    /// A repository name.
    pub(crate) repository: Option<String>,
    /// An aggregate id, instead of `repository`.
    pub(crate) aggregate_id: Option<String>,
    /// The id of a pushed commit, or at least its first 7 digits.
    pub(crate) commit: Option<String>,
    /// A branch, a tag or a full ref name.
    #[serde(rename = "ref")]
    pub(crate) ref_name: Option<String>,
    /// Created at or after this time.
    pub(crate) since: Option<TimeSpec>,
}

/// A recorded event.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct EventView {
    pub(crate) event_id: Uuid,
    pub(crate) event_type: String,
    /// The entity that the event is about. For a push, the repository's id.
    pub(crate) aggregate_id: String,
    /// For a push, the repository's name at the time.
    pub(crate) aggregate_name: String,
    /// Events with the same key are delivered in order.
    pub(crate) ordering_key: String,
    pub(crate) created_at: Timestamp,
    pub(crate) payload_bytes: i32,
    /// The number of deliveries, excluding replays.
    pub(crate) deliveries: i64,
    #[serde(flatten)]
    pub(crate) push: PushSummary,
}

impl EventView {
    pub(super) fn new(push: PushSummary, event: Event) -> Self {
        Self {
            event_id: event.event_id,
            event_type: event.event_type,
            aggregate_id: event.aggregate_id,
            aggregate_name: event.aggregate_name,
            ordering_key: event.ordering_key,
            created_at: event.created_at,
            payload_bytes: event.payload_bytes,
            deliveries: event.deliveries,
            push,
        }
    }
}

/// An event with its payload and its outcome at each endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct EventDetail {
    #[serde(flatten)]
    pub(crate) event: EventView,
    pub(crate) endpoints: Vec<EventOutcome>,
    /// The payload, or a base64 string if it is not JSON.
    pub(crate) payload: Value,
}

/// The outcome of an event at one endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct EventOutcome {
    pub(crate) endpoint_id: Uuid,
    /// The endpoint's name.
    pub(crate) name: String,
    pub(crate) deliveries: Vec<EventDelivery>,
    /// Why there is no delivery.
    pub(crate) reason: Option<String>,
}

/// One delivery of an event.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct EventDelivery {
    pub(crate) delivery_id: Uuid,
    /// The event's name in the endpoint's format.
    pub(crate) webhook_name: String,
    /// `pending`, `published`, `failed`, `skipped` or `cancelled`.
    pub(crate) status: String,
}

impl From<Outcome> for EventOutcome {
    fn from(Outcome { endpoint_id, name, deliveries, reason }: Outcome) -> Self {
        let deliveries = deliveries.into_iter().map(|delivery| EventDelivery {
            delivery_id: delivery.delivery_id,
            webhook_name: delivery.webhook_name,
            status: delivery.status,
        });
        Self { endpoint_id, name, deliveries: deliveries.collect(), reason }
    }
}

/// Lists events, newest first.
pub(crate) async fn list(app: &App, query: EventQuery, page: PageRequest) -> Result<Page<EventView>, AppError> {
    let search = Search::new(query.commit.as_deref(), query.ref_name)?;
    let filter = EventFilter {
        aggregate_id: filters::aggregate_id(app, query.repository, query.aggregate_id).await?,
        since: time::bound(app, query.since).await?,
        limit: page.rows_to_read(),
        ..EventFilter::default()
    };
    let rows = search.events(app, filter, page.after()?).await?;
    let page = page.page(rows, |last| (last.created_at, last.event_id));
    let pushes = Pushes::load(app, page.items.iter().map(|event| event.event_id).collect()).await?;
    Ok(page.map(|event| EventView::new(pushes.summary(event.event_id), event)))
}

pub(crate) async fn show(app: &App, event_id: Uuid) -> Result<EventDetail, AppError> {
    let (event, payload) = operate::show_event(&app.database, event_id).await?.ok_or_else(|| not_found(event_id))?;
    let endpoints = explain::outcomes(&app.database, &event).await?.into_iter().map(Into::into).collect();
    Ok(EventDetail {
        event: EventView::new(PushSummary::of(&payload), event),
        endpoints,
        payload: json_or_base64(&payload),
    })
}

pub(super) fn not_found(event_id: Uuid) -> AppError {
    AppError::not_found(format!("There is no event {event_id}."))
        .hint("It may be older than the retention period. List events with: surehook event list")
}

pub(super) fn json_or_base64(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes).unwrap_or_else(|_| base64::engine::general_purpose::STANDARD.encode(bytes).into())
}
