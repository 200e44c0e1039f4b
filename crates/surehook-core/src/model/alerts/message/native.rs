//! The native bodies of alerts, which templates also get.

use serde_json::{Value, json};

use super::Content;
use crate::model::alerts::{ALERT_EVENT, FOLLOW_UP_EVENT};

/// The details of a resolve whose text is unknown.
const RESOLVED_DETAILS: &str = "resolved";

pub(super) fn page(content: &Content<'_>) -> Value {
    let builds = &content.message.builds;
    let mut body = common(content);
    body["dashboard_url"] = json!(content.dashboard_url);
    body["builds"] = json!(content.builds);
    body["build_count"] = json!(builds.total);
    body["still_missing"] = json!(builds.still_missing);
    if builds.awaits_results {
        body["awaits_results"] = json!(true);
    }
    content.add_members(&mut body);
    body
}

pub(super) fn follow_up(content: &Content<'_>) -> Value {
    let mut body = page(content);
    body["event_type"] = json!(FOLLOW_UP_EVENT);
    body["followed_up_at"] = json!(content.message.builds.followed_up_at);
    body["missing_count"] = json!(content.message.builds.counted);
    body
}

pub(super) fn measured(content: &Content<'_>) -> Value {
    let mut body = common(content);
    body["name"] = json!(content.origin.node);
    body["cause"] = content.cause_code();
    body["told_by"] = json!("watchdog");
    if content.message.alert.resolved_at.is_some() {
        body["details"] = json!(RESOLVED_DETAILS);
        body["opened_at"] = Value::Null;
    }
    body
}

fn common(content: &Content<'_>) -> Value {
    let alert = &content.message.alert;
    json!({
        "event_type": ALERT_EVENT,
        "alert_id": alert.alert_id,
        "state": if alert.resolved_at.is_some() { "resolved" } else { "open" },
        "kind": alert.kind,
        "subject": alert.subject,
        "name": alert.name,
        "severity": content.severity.as_str(),
        "title": content.title,
        "details": if alert.details.is_empty() { RESOLVED_DETAILS } else { &alert.details },
        "what_to_do": content.advice,
        "links": content.links(),
        "runbook": content.runbook,
        "dedup_key": content.message.dedup_key,
        "opened_at": alert.opened_at.to_string(),
        "resolved_at": alert.resolved_at.map(|at| at.to_string()),
    })
}
