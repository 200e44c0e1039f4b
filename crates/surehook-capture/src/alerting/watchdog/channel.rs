//! Renders and sends the watchdog's messages to one receiver.

use std::sync::atomic::Ordering;
use std::time::Instant;

use serde_json::json;
use surehook_core::model::alert::{ALERT_EVENT, Alert};
use surehook_core::model::problem::page::PageMessage;
use surehook_core::model::problem::{Cause, DATABASE_SUBJECT};
use surehook_core::model::runbook;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::http::{Sender, Sent};
use surehook_outbox::internal::endpoints::AlertEndpoint;
use surehook_outbox::internal::send_direct_as;
use surehook_outbox::model::clock::DatabaseClock;
use surehook_outbox::model::delivery::Delivery;
use surehook_outbox::model::retry::AttemptResponse;
use surehook_outbox::model::target::PAGERDUTY;

use super::incident::{Due, Message, SendOutcome};
use super::recipient::Tracked;
use super::{Condition, Counts};
use crate::payload::alert::{self, Origin, Page};
use crate::routing::preview;

/// The ways to reach one receiver: as the configured destination, as an alert endpoint, or both.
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
}

impl Channel {
    /// Whether the configured destination and this endpoint are the same receiver.
    pub(super) fn is_same(to: &Direct, endpoint: &AlertEndpoint) -> bool {
        let target = &endpoint.target;
        let mut secrets = target.secrets.iter().flatten();
        (&to.url, &to.format) == (&target.url, &target.format)
            && (to.format != PAGERDUTY || secrets.any(|secret| secret.expose_text() == to.secret.expose_text()))
    }

    pub(super) fn is_pagerduty(&self) -> bool {
        let format = self.direct.as_ref().map(|to| &to.format);
        format.or(self.endpoint.as_ref().map(|endpoint| &endpoint.target.format)).is_some_and(|name| name == PAGERDUTY)
    }

    /// Makes one attempt if a message is due.
    pub(super) async fn send(&self, context: &Context, tracked: &mut Tracked) {
        let Some(due) = tracked.incident.due(Instant::now()) else { return };
        if let Message::Trigger(details) = &due.message {
            tracked.message.alert.details.clone_from(details);
        }
        let Some(sent) = self.attempt(context, tracked, &due).await else { return };
        let outcome = match sent.answer {
            AttemptResponse::Status(200..=299, _) => SendOutcome::Accepted,
            AttemptResponse::Status(409, _) if due.may_have_arrived => SendOutcome::Accepted,
            AttemptResponse::Status(400, _) if self.is_pagerduty() => SendOutcome::Rejected,
            AttemptResponse::Status(409 | 429, wait) => SendOutcome::Failed { uncertain: false, wait },
            AttemptResponse::Status(_, wait) => SendOutcome::Failed { uncertain: true, wait },
            AttemptResponse::Silence { sent } => SendOutcome::Failed { uncertain: sent, wait: None },
            AttemptResponse::Unsendable => SendOutcome::Failed { uncertain: false, wait: None },
        };
        tracked.incident.record(&due.message, outcome, Instant::now());
        let kind = tracked.message.alert.kind.as_str();
        let is_open = due.message != Message::Resolve;
        let endpoint = self.endpoint.as_ref().map(|endpoint| endpoint.target.name.as_str());
        if outcome == SendOutcome::Accepted {
            context.counts.accepted.fetch_add(1, Ordering::Relaxed);
            tracing::info!(kind, is_open, endpoint, "delivered a watchdog alert");
        } else {
            context.counts.failed.fetch_add(1, Ordering::Relaxed);
            let error = sent.error.unwrap_or_default();
            if outcome == SendOutcome::Rejected {
                tracing::error!(
                    kind,
                    endpoint,
                    error,
                    "PagerDuty rejected the watchdog's event; check the routing key"
                );
            } else {
                tracing::warn!(kind, is_open, endpoint, error, "cannot deliver a watchdog alert; retrying");
            }
        }
    }

    async fn attempt(&self, context: &Context, tracked: &Tracked, due: &Due) -> Option<Sent> {
        let PageMessage { alert, cause, .. } = &tracked.message;
        let Context { sender, origin, .. } = context;
        let now = context.clock.now();
        let condition = Condition::ALL.into_iter().find(|own| alert.subject.is_empty() && own.as_str() == alert.kind);
        if let (Some(to), Some(condition)) = (&self.direct, condition) {
            let body = render_condition(condition, *cause, due, self.is_pagerduty(), context);
            let endpoint = self.endpoint.as_ref().map(|endpoint| &endpoint.target);
            return Some(send_direct_as(sender, to, endpoint, due.message_id, body, now).await);
        }
        let alert = Alert {
            subject: if condition.is_some() { DATABASE_SUBJECT.into() } else { alert.subject.clone() },
            details: if alert.details.is_empty() { "resolved".into() } else { alert.details.clone() },
            resolved_at: (due.message == Message::Resolve).then(|| context.clock.at(due.began)),
            ..alert.clone()
        };
        let aggregate_id = alert.aggregate_id();
        let message = match condition {
            Some(_) => PageMessage { cause: *cause, ..PageMessage::new(alert, tracked.number) },
            None => PageMessage { alert, ..tracked.message.clone() },
        };
        let bodies = alert::render(&message, origin);
        let Some(AlertEndpoint { target, subscription, .. }) = &self.endpoint else {
            let body = if self.is_pagerduty() { bodies.pagerduty } else { bodies.native };
            return Some(sender.send_direct(self.direct.as_ref()?, due.message_id, body, now).await);
        };
        let webhook = preview::alert(subscription, bodies);
        let delivery = Delivery {
            seq: 1,
            delivery_id: due.message_id,
            event_id: due.message_id,
            event_type: ALERT_EVENT.into(),
            aggregate_name: aggregate_id.clone(),
            aggregate_id,
            headers: webhook.headers_json(),
            webhook_name: webhook.name,
            replay: false,
            event_created_at: now,
            body: None,
        };
        Some(sender.send(target, &delivery, webhook.body, now.as_second()).await)
    }
}

/// The message about one of the watchdog's own conditions, for the configured destination.
fn render_condition(condition: Condition, cause: Cause, due: &Due, is_pagerduty: bool, context: &Context) -> Vec<u8> {
    let Origin { node: name, runbook_url, .. } = &context.origin;
    let kind = condition.as_str();
    let severity = condition.severity().as_str();
    let dedup_key = format!("surehook:watchdog:{kind}:{name}");
    let link = runbook::link_to(runbook_url, kind);
    let advice = condition.advice();
    let cause = alert::cause_code(cause);
    let began = context.clock.at(due.began).to_string();
    let body = match (&due.message, is_pagerduty) {
        (Message::Resolve, true) => json!({ "event_action": "resolve", "dedup_key": dedup_key }),
        (Message::Trigger(details), true) => Page {
            dedup_key: &dedup_key,
            summary: details,
            source: name,
            severity,
            timestamp: &began,
            class: kind,
            details: json!({ "what to do": advice.join("\n"), "runbook": link, "cause": cause, "told by": "watchdog" }),
            link: (!runbook_url.is_empty()).then_some(&link),
        }
        .trigger(),
        (message, false) => {
            let is_resolved = *message == Message::Resolve;
            json!({
                "event_type": ALERT_EVENT,
                "alert_id": due.message_id,
                "state": if is_resolved { "resolved" } else { "open" },
                "kind": kind,
                "subject": name,
                "name": name,
                "severity": severity,
                "details": match message { Message::Trigger(details) => details, Message::Resolve => "resolved" },
                "cause": cause,
                "what_to_do": advice,
                "runbook": link,
                "dedup_key": dedup_key,
                "opened_at": (!is_resolved).then_some(&began),
                "resolved_at": is_resolved.then_some(&began),
                "told_by": "watchdog",
            })
        }
    };
    body.to_string().into_bytes()
}
