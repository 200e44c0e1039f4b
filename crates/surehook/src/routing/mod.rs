//! Decides which webhooks each endpoint gets for an event, by applying its filter, event types and format.
//!
//! Everything is derived from the stored native payload, so live pushes, backfills and test requests agree.

pub(crate) mod configure;
pub(crate) mod explain;
pub(crate) mod preview;
mod rule;
mod source;
pub(crate) mod warnings;

use serde::{Deserialize, Serialize};
use surehook_outbox::model::routing::{Decision, Event, Subscription};
use surehook_outbox::store::routing;
use surehook_outbox::store::routing::{Decisions, Router};
use surehook_outbox::{DatabaseError, Sql, Transaction};
use uuid::Uuid;

use self::rule::Rule;
use self::source::{Identities, Source};
use crate::model::filter::PushFilter;
use crate::payload::formats::Format;
use crate::payload::formats::template::Template;

/// surehook's router for the outbox.
pub(crate) struct EventRouter;

impl Router for EventRouter {
    fn formats(&self) -> Vec<&str> {
        Format::ALL.into_iter().filter(|format| format.is_rendered()).map(Format::as_str).collect()
    }

    fn route<'a>(
        &'a self,
        transaction: &'a Transaction<'_>,
        events: &'a [Event<'a>],
        subscriptions: &'a [Subscription],
    ) -> Decisions<'a> {
        Box::pin(async move {
            let rules: Vec<Rule> = subscriptions.iter().map(Rule::new).collect();
            let mut identities = Identities::new();
            let mut decisions: Vec<Vec<Decision>> = Vec::with_capacity(events.len());
            for event in events {
                let mut source = Source::load(transaction, *event, &mut identities).await?;
                decisions.push(rules.iter().map(|rule| rule.decide(&mut source)).collect());
                // A push can update a thousand refs, and rendering does not otherwise yield.
                tokio::task::yield_now().await;
            }
            Ok(decisions)
        })
    }
}

/// The contents of `endpoints.routing`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Routing {
    pub(crate) filter: PushFilter,
    pub(crate) template: Template,
}

impl Routing {
    /// Reads the settings of an endpoint; the defaults if it has none.
    pub(crate) async fn load(client: &impl Sql, endpoint_id: Uuid) -> Result<Self, DatabaseError> {
        Self::of(&routing::subscription(client, endpoint_id).await?).map_err(DatabaseError::Unsuitable)
    }

    /// Reads the settings of existing endpoints, in the same order.
    pub(crate) async fn load_many(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Self>, DatabaseError> {
        let subscriptions = routing::subscriptions(client, endpoint_ids).await?;
        subscriptions.iter().map(Self::of).collect::<Result<_, _>>().map_err(DatabaseError::Unsuitable)
    }

    fn of(subscription: &Subscription) -> Result<Self, String> {
        serde_json::from_str(subscription.routing.as_deref().unwrap_or("{}")).map_err(|error| {
            format!("the routing settings of endpoint {} are invalid: {error}", subscription.endpoint_id)
        })
    }
}
