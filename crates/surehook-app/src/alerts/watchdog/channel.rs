//! Renders and sends the watchdog's messages to one receiver.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use surehook_capture::routing::preview;
use surehook_core::model::alerts::ALERT_EVENT;
use surehook_core::model::alerts::message::{self, MeasuredProblem, Origin};
use surehook_core::model::alerts::problem::Kind;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::http::{Sender, Sent};
use surehook_outbox::model::clock::DatabaseClock;
use surehook_outbox::model::delivery::Delivery;
use surehook_outbox::model::endpoint::PAGERDUTY;
use surehook_outbox::model::retry::AttemptResponse;

use super::Counts;
use super::transmission::{SendOutcome, Transmission};
use crate::alerts::sql::pagers::AlertEndpoint;

/// The ways to reach one receiver: as the configured destination, as an alert endpoint, or both.
#[derive(Default)]
pub(super) struct Channel {
    pub(super) direct: Option<Direct>,
    pub(super) endpoint: Option<AlertEndpoint>,
}

/// What all messages of a process have in common.
pub(super) struct Context {
    pub(super) sender: Sender,
    pub(super) clock: DatabaseClock,
    /// Its node is the watchdog's name.
    pub(super) origin: Origin,
    pub(super) counts: Counts,
    /// Zero except in tests.
    pub(super) skipped: Duration,
}

impl Context {
    pub(super) fn instant(&self) -> Instant {
        Instant::now() + self.skipped
    }
}

impl Channel {
    /// Whether the configured destination and this endpoint are the same receiver.
    pub(super) fn is_same(to: &Direct, endpoint: &AlertEndpoint) -> bool {
        let target = &endpoint.target;
        let mut secrets = target.secrets().into_iter().flatten();
        (&to.url, &to.format) == (&target.url, &target.format)
            && (to.format != PAGERDUTY || secrets.any(|secret| secret.expose_text() == to.secret.expose_text()))
    }

    pub(super) fn is_pagerduty(&self) -> bool {
        let format = self.direct.as_ref().map(|to| &to.format);
        format.or(self.endpoint.as_ref().map(|endpoint| &endpoint.target.format)).is_some_and(|name| name == PAGERDUTY)
    }

    /// Makes one attempt if a message is due.
    pub(super) async fn send(&self, context: &Context, key: &Key, page: &mut Transmission) {
        if !page.is_due(context.instant()) {
            return;
        }

        let Some(sent) = self.attempt(context, key, page).await else { return };
        let outcome = match sent.answer {
            AttemptResponse::Status(200..=299, _) => SendOutcome::Accepted,
            AttemptResponse::Status(409, _) if page.attempts.may_have_arrived => SendOutcome::Accepted,
            AttemptResponse::Status(400, _) if self.is_pagerduty() => SendOutcome::Rejected,
            AttemptResponse::Status(409 | 429, wait) => SendOutcome::Failed { uncertain: false, wait },
            AttemptResponse::Status(_, wait) => SendOutcome::Failed { uncertain: true, wait },
            AttemptResponse::Silence { sent } => SendOutcome::Failed { uncertain: sent, wait: None },
            AttemptResponse::Unsendable => SendOutcome::Failed { uncertain: false, wait: None },
        };
        page.attempts.may_have_arrived |= sent.answer.may_hide_success();
        page.record(outcome, context.instant());

        let kind = page.message.alert.kind.as_str();
        let is_open = page.is_open;
        let endpoint = self.endpoint.as_ref().map(|endpoint| endpoint.target.name.as_str());
        let count = if outcome == SendOutcome::Accepted { &context.counts.accepted } else { &context.counts.failed };
        count.fetch_add(1, Ordering::Relaxed);
        let error = sent.error.unwrap_or_default();

        match outcome {
            SendOutcome::Accepted => tracing::info!(kind, is_open, endpoint, "delivered a watchdog alert"),
            SendOutcome::Rejected => {
                tracing::error!(
                    kind,
                    endpoint,
                    error,
                    "PagerDuty rejected the watchdog's event; check the routing key"
                );
            }
            SendOutcome::Failed { .. } => {
                tracing::warn!(kind, is_open, endpoint, error, "cannot deliver a watchdog alert; retrying");
            }
        }
    }

    async fn attempt(&self, context: &Context, key: &Key, page: &Transmission) -> Option<Sent> {
        let Context { sender, origin, .. } = context;
        let now = context.clock.now();
        let message_id = page.attempts.message_id;
        let (kind, ..) = *key;

        if *key == measured_key(kind) {
            let body = render_measured(kind, page, self.is_pagerduty(), context);
            let endpoint = self.endpoint.as_ref().map(|endpoint| &endpoint.target);
            return Some(sender.send_direct_as(self.direct.as_ref()?, endpoint, message_id, body, now).await);
        }

        let mut message = page.message.clone();
        message.alert.resolved_at = (!page.is_open).then_some(now);
        // A stored page also has the builds whose end a follow-up has reported.
        message.builds.listed.retain(|build| build.result.is_missing());
        let aggregate_id = message.alert.aggregate_id();
        let bodies = message::render(&message, origin);

        let Some(AlertEndpoint { target, subscription, .. }) = &self.endpoint else {
            let body = if self.is_pagerduty() { bodies.pagerduty } else { bodies.native };
            return Some(sender.send_direct(self.direct.as_ref()?, message_id, body, now).await);
        };

        let webhook = preview::alert(subscription, bodies);
        let delivery = Delivery {
            seq: 1,
            delivery_id: message_id,
            event_id: message_id,
            event_type: ALERT_EVENT.into(),
            aggregate_name: aggregate_id.clone(),
            aggregate_id,
            headers: webhook.headers_json(),
            webhook_name: webhook.name,
            replay: false,
            has_new_id: false,
            event_created_at: now,
            event_position: 0,
            body: None,
        };
        Some(sender.send(target, &delivery, webhook.body, now.as_second()).await)
    }
}

/// The message about a problem that the watchdog has measured, for the configured destination.
fn render_measured(kind: Kind, page: &Transmission, is_pagerduty: bool, context: &Context) -> Vec<u8> {
    let problem = MeasuredProblem {
        kind,
        cause: page.message.cause,
        details: &page.message.alert.details,
        message_id: page.attempts.message_id,
        is_open: page.is_open,
        changed_at: context.clock.at(page.timer.since.filter(|_| page.is_open).unwrap_or_else(Instant::now)),
    };
    let bodies = message::render_measured(&problem, &context.origin);
    if is_pagerduty { bodies.pagerduty } else { bodies.native }
}

/// The kind, subject and number of a page.
pub(super) type Key = (Kind, String, i32);

/// The configured destination has one key for each measured kind. Only this watchdog uses it, so its messages are ordered.
pub(super) fn measured_key(kind: Kind) -> Key {
    (kind, String::new(), 1)
}
