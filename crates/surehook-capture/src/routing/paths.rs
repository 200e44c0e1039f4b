//! Renders the path of a stored delivery again, after the URL of its endpoint has changed.

use surehook_outbox::model::routing::{Event, Subscription};
use surehook_outbox::store::operate::bodies::load_event;
use surehook_outbox::store::operate::events::EventKey;
use surehook_outbox::store::operate::new_paths::{PathRendering, RenderedPath};
use surehook_runtime::{Database, DatabaseError};

use super::Routing;
use super::source::{Identities, Source};

/// surehook's `PathRenderer`. It ignores the endpoint's filter and body template, because the delivery already exists.
pub fn render_path<'a>(database: &'a Database, subscription: &'a Subscription, event: EventKey) -> PathRendering<'a> {
    Box::pin(render(database, subscription, event))
}

async fn render(
    database: &Database,
    subscription: &Subscription,
    key: EventKey,
) -> Result<RenderedPath, DatabaseError> {
    // Invalid settings keep the templates that can be read.
    let template = Routing::parse(subscription.routing.as_deref()).template;
    if template.path.is_none() {
        return Ok(Ok(None));
    }

    let Some((stored, payload)) = load_event(database, key).await? else {
        return Ok(Err("the event is no longer stored, so only a URL without a template can get it".into()));
    };
    let event = Event::new(&stored.event_type, &stored.aggregate_id, &payload, stored.created_at);
    let source = Source::load(&database.session().await?, event, &[], &mut Identities::new()).await?;

    Ok(source.template_context().and_then(|context| template.render_path(&context)))
}
