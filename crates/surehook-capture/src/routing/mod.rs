//! Decides which webhooks each endpoint gets for an event, by applying its filter, event types and format.
//!
//! Everything is derived from the stored native payload and its reports, so live pushes, backfills and test requests agree.

pub mod configure;
mod event_types;
pub mod explain;
mod native_ping;
mod paths;
pub mod preview;
mod rule;
mod settings;
mod site_headers;
mod source;
pub mod warnings;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use surehook_outbox::model::routing::{Decision, Event, Subscription};
use surehook_outbox::store::publishing::routing::{Decisions, Router};
use surehook_runtime::Transaction;

pub use self::paths::render_path;
use self::rule::Rule;
pub use self::rule::check_selected;
pub use self::settings::Routing;
use self::site_headers::SiteHeaderCache;
use self::source::{Identities, Source};
use crate::payload::formats::Format;

/// Once the renderings of one event reach this size, the job service renders it for the other endpoints, one at a time.
const EVENT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A batch that may be cut also ends after this time, because a slow template keeps its transaction open.
const BATCH_TIME_MAX: Duration = Duration::from_secs(10);
/// The approximate size of a decision and its summary, without headers and bodies.
const DECISION_BYTES: usize = 1024;

/// surehook's router for the outbox.
pub struct EventRouter;

impl Router for EventRouter {
    fn formats(&self) -> Vec<&str> {
        Format::ALL.into_iter().filter(|format| format.is_rendered()).map(Format::as_str).collect()
    }

    fn route<'a>(
        &'a self,
        transaction: &'a Transaction<'_>,
        events: &'a [Event<'a>],
        subscriptions: &'a [Subscription],
        bytes_max: usize,
    ) -> Decisions<'a> {
        Box::pin(async move {
            let rules: Vec<Rule> = subscriptions.iter().map(Rule::new).collect();
            let mut identities = Identities::new();
            let mut site_headers = SiteHeaderCache::default();

            let started = Instant::now();
            let mut routed = Vec::<Vec<Decision>>::new();
            let mut bytes = 0;
            for event in events {
                let mut source = Source::load(transaction, *event, subscriptions, &mut identities).await?;

                let mut decisions = Vec::new();
                let mut size = DecisionsSize::beside(&source.payload);
                for (rule, subscription) in rules.iter().zip(subscriptions) {
                    if size.bytes >= EVENT_BYTES_MAX && subscription.routing.is_some() {
                        break;
                    }
                    let mut decision = rule.decide(&mut source);
                    site_headers.add_to(transaction, event, subscription, &mut decision).await?;
                    size.add(&decision);
                    decisions.push(decision);
                }

                source.record_replacements(transaction).await?;
                routed.push(decisions);

                bytes += event.payload.len() + size.bytes;
                let may_be_cut = bytes_max < usize::MAX;
                if bytes >= bytes_max || (may_be_cut && started.elapsed() > BATCH_TIME_MAX) {
                    break;
                }

                // A push can update a thousand refs, and rendering does not otherwise yield.
                tokio::task::yield_now().await;
            }
            Ok(routed)
        })
    }
}

/// The memory that the decisions about one event hold.
struct DecisionsSize {
    bytes: usize,
    /// The addresses of the counted bodies. Endpoints of one format share theirs.
    bodies: HashSet<usize>,
}

impl DecisionsSize {
    fn beside(payload: &[u8]) -> Self {
        Self { bytes: 0, bodies: HashSet::from([payload.as_ptr().addr()]) }
    }

    fn add(&mut self, decision: &Decision) {
        self.bytes += DECISION_BYTES;
        let Decision::Send(webhooks) = decision else { return };
        for webhook in webhooks {
            self.bytes += webhook.headers.values().map(String::len).sum::<usize>();
            if self.bodies.insert(webhook.body.as_ptr().addr()) {
                self.bytes += webhook.body.len();
            }
        }
    }
}
