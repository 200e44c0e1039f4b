//! Renders alerts as native and PagerDuty payloads. Pure.

pub mod slack;

use serde_json::json;

use crate::model::alerts::problem::page::PageMessage;
use crate::model::alerts::problem::{AdviceFacts, Cause, Kind};
use crate::model::alerts::runbook::{self, Severity};
use crate::model::alerts::{ALERT_EVENT, Alert, AlertKind};

/// PagerDuty's limit on a summary.
const SUMMARY_CHARS_MAX: usize = 1024;
/// Three lists of this size keep an event below PagerDuty's limit of 512 KB.
const NAMES_BYTES_MAX: usize = 128 * 1024;

/// The bodies of an event about an alert.
#[derive(Clone, Debug)]
pub struct RenderedAlert {
    /// For endpoints of the native format.
    pub native: Vec<u8>,
    /// For endpoints of the PagerDuty format, without the routing key.
    pub pagerduty: Vec<u8>,
}

/// The process that sends an alert, and the addresses that the alert links to. An empty address adds no link.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub node: String,
    pub runbook_url: String,
    pub public_url: String,
}

/// Renders the trigger or the resolve of a page.
pub fn render(message: &PageMessage, origin: &Origin) -> RenderedAlert {
    let PageMessage { alert, dedup_key, .. } = message;
    let Origin { node, runbook_url, public_url } = origin;
    let dashboard_url = (!public_url.is_empty()).then(|| {
        let page = Kind::parse(&alert.kind).and_then(|kind| kind.subject_page(&alert.name));
        format!("{}/-/{}", public_url.trim_end_matches('/'), page.as_deref().unwrap_or("alerts"))
    });
    let entry = runbook::Entry::of(&alert.kind, &alert.name);
    let severity = entry.as_ref().map_or(Severity::Error, |entry| entry.severity).as_str();
    let runbook = entry.is_some().then(|| runbook::link_to(runbook_url, &alert.kind));
    let facts = AdviceFacts { cause: message.cause, delivery_id: message.delivery_id };
    let advice = Kind::parse(&alert.kind).map(|kind| kind.advice_for(&alert.name, facts)).unwrap_or_default();
    let mut native = json!({
        "event_type": ALERT_EVENT,
        "alert_id": alert.alert_id,
        "state": if alert.resolved_at.is_some() { "resolved" } else { "open" },
        "kind": alert.kind,
        "subject": alert.subject,
        "name": alert.name,
        "severity": severity,
        "details": alert.details,
        "what_to_do": advice,
        "runbook": runbook,
        "dashboard_url": dashboard_url,
        "dedup_key": dedup_key,
        "opened_at": alert.opened_at.to_string(),
        "resolved_at": alert.resolved_at.map(|at| at.to_string()),
    });
    add_members(&mut native, message);
    let pagerduty = if alert.resolved_at.is_some() {
        json!({ "event_action": "resolve", "dedup_key": dedup_key })
    } else {
        let page = PagerDutyEvent {
            dedup_key,
            summary: &alert.details,
            source: node,
            severity,
            timestamp: &alert.opened_at.to_string(),
            class: &alert.kind,
            details: json!({
                "alert_id": alert.alert_id,
                "subject": alert.subject,
                "name": alert.name,
                "what to do": advice.join("\n"),
                "runbook": runbook,
            }),
            link: (!runbook_url.is_empty()).then_some(runbook.as_deref()).flatten(),
        };
        let mut trigger = page.trigger();
        add_members(&mut trigger["payload"]["custom_details"], message);
        if let Some(url) = dashboard_url {
            let mut links = trigger["links"].as_array().cloned().unwrap_or_default();
            links.push(json!({ "href": url, "text": "Dashboard" }));
            trigger["links"] = links.into();
        }
        trigger
    };
    RenderedAlert { native: native.to_string().into_bytes(), pagerduty: pagerduty.to_string().into_bytes() }
}

/// The details have room for only some of the members, so these fields list them.
fn add_members(fields: &mut serde_json::Value, message: &PageMessage) {
    let members = within_size(&message.members);
    fields["cause"] = cause_code(message.cause);
    fields["members"] = json!(members);
    fields["subjects"] = json!(within_size(&message.subjects));
    if message.alert.kind == Kind::BuildMissing.name() && message.alert.resolved_at.is_none() {
        fields["repositories"] = json!(members);
    }
}

/// Null if the cause is unspecified.
pub fn cause_code(cause: Cause) -> serde_json::Value {
    if cause == Cause::Unspecified { serde_json::Value::Null } else { cause.to_string().into() }
}

fn within_size(names: &[String]) -> &[String] {
    let mut bytes = 0;
    let fits = |name: &&String| {
        bytes += name.len();
        bytes <= NAMES_BYTES_MAX
    };
    &names[..names.iter().take_while(fits).count()]
}

/// The native payload of a sample alert, for validating and testing templates.
pub fn sample(opened_at: jiff::Timestamp, resolved_at: Option<jiff::Timestamp>) -> serde_json::Value {
    let alert = Alert {
        alert_id: uuid::Uuid::nil(),
        kind: AlertKind::DeadLetters.as_str().into(),
        subject: "test".into(),
        name: "test".into(),
        details: "This is a test from surehook.".into(),
        opened_at,
        resolved_at,
    };
    serde_json::from_slice(&render(&PageMessage::new(alert, 1), &Origin::default()).native).unwrap_or_default()
}

/// A trigger of PagerDuty's Events API v2, without the routing key.
pub struct PagerDutyEvent<'a> {
    pub dedup_key: &'a str,
    /// The title of the incident; truncated to PagerDuty's limit.
    pub summary: &'a str,
    pub source: &'a str,
    pub severity: &'a str,
    pub timestamp: &'a str,
    pub class: &'a str,
    pub details: serde_json::Value,
    /// PagerDuty accepts only absolute URLs.
    pub link: Option<&'a str>,
}

impl PagerDutyEvent<'_> {
    pub fn trigger(&self) -> serde_json::Value {
        let summary: String = self.summary.chars().take(SUMMARY_CHARS_MAX).collect();
        let mut trigger = json!({
            "event_action": "trigger",
            "dedup_key": self.dedup_key,
            "client": "surehook",
            "payload": {
                "summary": summary,
                "source": self.source,
                "severity": self.severity,
                "timestamp": self.timestamp,
                "component": "surehook",
                "class": self.class,
                "custom_details": self.details,
            },
        });
        if let Some(link) = self.link {
            trigger["links"] = json!([{ "href": link, "text": format!("Runbook: {}", self.class) }]);
        }
        trigger
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::Value;
    use uuid::Uuid;

    use super::*;

    fn alert(resolved: bool) -> PageMessage {
        let alert = Alert {
            alert_id: Uuid::nil(),
            kind: "dead_letters".into(),
            subject: "7".repeat(300),
            name: "ci".into(),
            details: "é".repeat(2_000),
            opened_at: Timestamp::UNIX_EPOCH,
            resolved_at: resolved.then_some(Timestamp::UNIX_EPOCH),
        };
        PageMessage::new(alert, 2)
    }

    #[test]
    fn resolve_reuses_the_trigger_key_and_summaries_are_truncated() {
        let read = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).unwrap();
        let wiki = Origin { runbook_url: "https://wiki.example.com/surehook".into(), ..Origin::default() };
        let trigger = read(&render(&alert(false), &wiki).pagerduty);
        let resolve = read(&render(&alert(true), &Origin::default()).pagerduty);
        assert_eq!(trigger["links"][0]["href"], "https://wiki.example.com/surehook#dead_letters");
        assert!(read(&render(&alert(false), &Origin::default()).pagerduty).get("links").is_none(), "a path is no link");
        assert_eq!(trigger["event_action"], "trigger");
        assert_eq!(resolve["event_action"], "resolve");
        assert_eq!(trigger["dedup_key"], resolve["dedup_key"]);
        assert!(trigger["dedup_key"].as_str().unwrap().len() <= 255);
        assert_eq!(trigger["payload"]["summary"].as_str().unwrap().chars().count(), SUMMARY_CHARS_MAX);
    }
}
