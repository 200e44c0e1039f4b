//! Events for PagerDuty's Events API v2, without the routing key.

use serde_json::{Value, json};

use super::Content;
use crate::model::wording::truncate;

/// Beside the lists of names and builds, this keeps an event below PagerDuty's limit of 512 KB.
const DETAILS_CHARS_MAX: usize = 4_000;

pub(super) fn page(content: &Content<'_>) -> Value {
    let alert = &content.message.alert;
    let mut fields = json!({ "alert_id": alert.alert_id, "subject": alert.subject, "name": alert.name });
    content.add_members(&mut fields);
    if !content.builds.is_empty() {
        fields["builds"] = json!(content.builds);
    }
    event(content, fields)
}

pub(super) fn measured(content: &Content<'_>) -> Value {
    event(content, json!({ "cause": content.cause_code(), "told by": "watchdog" }))
}

/// A trigger shows `fields` among its custom details.
fn event(content: &Content<'_>, mut fields: Value) -> Value {
    let alert = &content.message.alert;
    let dedup_key = &content.message.dedup_key;
    if alert.resolved_at.is_some() {
        return json!({ "event_action": "resolve", "dedup_key": dedup_key });
    }

    fields["details"] = json!(truncate(&alert.details, DETAILS_CHARS_MAX));
    fields["what to do"] = json!(content.advice.join("\n"));
    fields["runbook"] = json!(content.runbook);
    let mut trigger = json!({
        "event_action": "trigger",
        "dedup_key": dedup_key,
        "client": "surehook",
        "payload": {
            "summary": content.title,
            "source": content.origin.node,
            "severity": content.severity.as_str(),
            "timestamp": alert.opened_at.to_string(),
            "component": "surehook",
            "class": alert.kind,
            "custom_details": fields,
        },
    });

    let links = links(content);
    if !links.is_empty() {
        trigger["links"] = links.into();
    }
    trigger
}

/// The runbook and the dashboard come first, so that their positions do not depend on the alert.
fn links(content: &Content<'_>) -> Vec<Value> {
    let link = |url: &str, text: &str| json!({ "href": url, "text": text });
    let mut links = Vec::new();
    if let Some(url) = content.runbook_url() {
        links.push(link(url, &format!("Runbook: {}", content.message.alert.kind)));
    }
    if let Some(url) = &content.dashboard_url {
        links.push(link(url, "Dashboard"));
    }
    links.extend(content.build_links().iter().map(|page| link(&page.url, &page.text)));
    links
}
