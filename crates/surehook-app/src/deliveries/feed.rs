//! The live feed of attempts.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::AttemptView;
use super::sql::feed::{self, RecordedAttempt};
use crate::lookup::filters;
use crate::pushes::labels::{PushSummary, Pushes};
use crate::views::paging;
use crate::{App, AppError, PageRequest};

/// Selects attempts. All conditions that are set must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FeedQuery {
    /// An endpoint's name or id.
    pub endpoint: Option<String>,
    /// A repository name.
    pub repository: Option<String>,
}

/// The attempts since a cursor.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Feed {
    /// Oldest first.
    pub items: Vec<FeedItem>,
    /// Pass this as `cursor` to continue.
    pub cursor: String,
    /// Whether to continue without waiting, even if there are no items.
    pub has_more: bool,
}

row_view! {
    /// An attempt, without its response body.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct FeedItem from (recorded: RecordedAttempt, pushes: &Pushes) {
        pub delivery_id: Uuid,
        pub event_id: Uuid,
        pub endpoint_id: Uuid,
        pub endpoint_name: String,
        /// For a push, the repository's id.
        pub aggregate_id: String,
        /// For a push, the repository's name. Null if the event has expired.
        pub aggregate_name: Option<String>,
        /// The event's name in the endpoint's format.
        pub webhook_name: String,
        pub recorded_at: Timestamp,
        #[serde(flatten)]
        pub attempt: AttemptView = recorded.attempt.into(),
        #[serde(flatten)]
        pub push: PushSummary = pushes.summary(recorded.event_id),
    }
}

/// Returns the attempts after the cursor. Without one, the feed starts now.
pub async fn attempts(app: &App, query: FeedQuery, page: PageRequest) -> Result<Feed, AppError> {
    let endpoint_id = filters::endpoint_id(app, query.endpoint).await?;
    let aggregate_ids = filters::aggregate_ids(app, query.repository, None).await?;
    let feed =
        feed::feed(&app.database, endpoint_id, aggregate_ids.as_deref(), page.after()?, page.limit.into()).await?;
    let pushes = Pushes::load(app, feed.attempts.iter().map(|recorded| recorded.event_id).collect()).await?;
    Ok(Feed {
        items: feed.attempts.into_iter().map(|recorded| FeedItem::new(recorded, &pushes)).collect(),
        cursor: paging::encode(&feed.cursor),
        has_more: feed.has_more,
    })
}
