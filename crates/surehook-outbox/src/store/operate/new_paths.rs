//! Gives a delivery the path of its endpoint's current URL, if its own was rendered for another one.
//!
//! The new path is not stored. A change of the URL renders the waiting deliveries again, so this serves only
//! redeliveries, and the deliveries that were in progress during that change.

use std::pin::Pin;

use surehook_runtime::{Database, DatabaseError};

use super::events::EventKey;
use crate::model::delivery::Delivery;
use crate::model::routing::Subscription;
use crate::model::target::Target;
use crate::model::target::request::PathState;
use crate::store::publishing::routing::subscription;

/// Renders an endpoint's URL template for a stored event.
pub type PathRenderer = for<'a> fn(&'a Database, &'a Subscription, EventKey) -> PathRendering<'a>;

/// The future that a [`PathRenderer`] returns.
pub type PathRendering<'a> = Pin<Box<dyn Future<Output = Result<RenderedPath, DatabaseError>> + Send + 'a>>;

/// The path and query, `None` if the URL has no template, or why the template failed.
pub type RenderedPath = Result<Option<String>, String>;

/// The result of [`update_path`].
#[derive(Debug, PartialEq, Eq)]
pub enum PathUpdate {
    /// The delivery has the path of the target's URL.
    Current,
    /// The endpoint has newer settings than the target. The delivery is unchanged.
    SettingsChanged,
    /// The path cannot be rendered, for this reason. The delivery is unchanged.
    Failed(String),
}

/// Renders the path of `delivery` again if that is needed. Its body and other headers stay. The caller must hold no
/// connection.
pub async fn update_path(
    database: &Database,
    render: PathRenderer,
    target: &Target,
    delivery: &mut Delivery,
) -> Result<PathUpdate, DatabaseError> {
    if target.path_state(delivery) == PathState::Current {
        return Ok(PathUpdate::Current);
    }

    let subscription = subscription(&database.session().await?, target.endpoint_id).await?;
    if subscription.version != target.version() {
        return Ok(PathUpdate::SettingsChanged);
    }

    let event = EventKey { event_id: delivery.event_id, created_at: delivery.event_created_at };
    let path = render(database, &subscription, event).await?;
    match path.and_then(|path| subscription.replace_path(&delivery.headers, path.as_deref())) {
        Ok(headers) => {
            delivery.headers = headers;
            Ok(PathUpdate::Current)
        }
        Err(error) => Ok(PathUpdate::Failed(error)),
    }
}
