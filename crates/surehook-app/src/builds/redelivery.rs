//! Prepares a redelivery so that it starts the expected build.

use surehook_capture::routing::preview;
use surehook_core::model::builds::ExpectationState;
use surehook_outbox::model::routing::Decision;
use surehook_outbox::store::operate::events::{EventKey, find_built_in};
use surehook_outbox::store::operate::{self, Event, event_webhooks};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::sql::expected::{self, ExpectedBuild};
use crate::AppError;
use crate::deliveries::sql::webhooks::{self, EventWebhook};

/// Returns the deliveries to queue for an operator who asks for `id`, in order. The withheld webhooks of an event go
/// together, because some CI servers build a tag only for `create`.
pub(crate) async fn prepare_redelivery(database: &Database, id: Uuid) -> Result<Vec<Uuid>, AppError> {
    let Some(delivery) = operate::show_delivery(database, id).await? else { return Ok(vec![id]) };
    let Some(build) = expected::find(database, delivery.endpoint_id, delivery.event_id).await? else {
        return Ok(vec![id]);
    };
    if build.expectation.state == ExpectationState::Missing || !build.is_sent {
        use_current_name(database, &build).await?;
    }
    let mut webhooks = webhooks::list(database, delivery.endpoint_id, delivery.event_id).await?;
    webhooks.retain(EventWebhook::is_withheld);
    let withheld = Vec::from_iter(webhooks.iter().map(|webhook| webhook.delivery_id));
    Ok(if withheld.contains(&id) { withheld } else { vec![id] })
}

/// The name that the repository had at the time of the build's event, if it has been renamed since.
pub(crate) async fn former_name(database: &Database, build: &ExpectedBuild) -> Result<Option<String>, DatabaseError> {
    Ok(event_before_rename(database, build).await?.map(|event| event.aggregate_name))
}

async fn event_before_rename(database: &Database, build: &ExpectedBuild) -> Result<Option<Event>, DatabaseError> {
    let event = find_built_in(database, build.push.event_id).await?;
    Ok(event.filter(|event| !event.aggregate_name.eq_ignore_ascii_case(&build.repository)))
}

/// Renders the webhooks of a push again after a rename, because the CI server knows only the new name. The native
/// payload and a forge's event for a pull request are not renderings, and stay as they are.
pub(super) async fn use_current_name(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    if build.push.is_pull_request() {
        return Ok(());
    }
    let Some(event) = event_before_rename(database, build).await? else { return Ok(()) };
    let key = EventKey { event_id: event.event_id, created_at: event.created_at };

    let decision = Box::pin(preview::decide(database, build.endpoint_id, key)).await?;
    let Some(Decision::Send(webhooks)) = decision else { return Ok(()) };
    let session = database.session().await?;
    for webhook in &webhooks {
        if webhook.error().is_none() {
            event_webhooks::replace_body(&session, build.endpoint_id, key, webhook).await?;
        }
    }
    Ok(())
}
