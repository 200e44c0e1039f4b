//! A mock of PagerDuty. It rejects requests that violate the documented Events API v2, and counts triggers and resolves
//! by key.

use serde_json::Value;

use crate::receiver::{MockResponse, Receiver, Request};
use crate::{DEADLINE, try_eventually};

/// A valid routing key.
pub const ROUTING_KEY: &str = "0123456789abcdef0123456789abcdef";

/// A running mock.
pub struct Pager {
    /// Records the requests.
    pub receiver: Receiver,
}

/// The accepted messages for one key.
#[derive(Debug, Default)]
pub struct Incident {
    /// The bodies of the triggers.
    pub triggers: Vec<Value>,
    /// The number of resolves.
    pub resolves: usize,
}

impl Pager {
    /// Starts on a free port.
    pub async fn start() -> Self {
        let respond = |request: &Request| MockResponse::status(if violations(request).is_empty() { 202 } else { 400 });
        Self { receiver: Receiver::start(respond).await }
    }

    /// The URL of its Events API.
    pub fn url(&self) -> String {
        self.receiver.url("/v2/enqueue")
    }

    /// The messages for keys with this prefix. A repeated trigger is counted again.
    pub fn incident(&self, key: &str) -> Incident {
        let mut incident = Incident::default();
        for request in self.receiver.requests() {
            let violations = violations(&request);
            assert!(violations.is_empty(), "{violations:?}: {}", request.text());
            let body: Value = serde_json::from_str(request.text()).expect("a JSON body");
            if !body["dedup_key"].as_str().expect("a key").starts_with(key) {
                continue;
            }
            match body["event_action"].as_str() {
                Some("trigger") => incident.triggers.push(body),
                _ => incident.resolves += 1,
            }
        }
        incident
    }

    /// Waits for exactly this many triggers and resolves, and returns the last trigger. The error describes the messages
    /// that arrived instead.
    pub async fn wait_for(&self, key: &str, triggers: usize, resolves: usize) -> Result<Value, String> {
        try_eventually(DEADLINE, async || {
            let now = self.incident(key);
            (now.triggers.len() >= triggers && now.resolves >= resolves).then_some(())
        })
        .await;
        let now = self.incident(key);
        if now.triggers.len() != triggers || now.resolves != resolves {
            return Err(format!("{key}: expected {triggers} triggers and {resolves} resolves, but got {now:?}"));
        }
        Ok(now.triggers.last().cloned().unwrap_or_default())
    }
}

/// The reasons why PagerDuty would reject this request.
pub fn violations(request: &Request) -> Vec<String> {
    let mut found = Vec::new();
    let mut unless = |good: bool, what: &str| {
        if !good {
            found.push(what.to_owned());
        }
    };
    unless(request.path == "/v2/enqueue", "path");
    unless(request.body.len() <= 512 * 1024, "size");
    unless(request.header("content-type") == Some("application/json"), "content type");
    let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
    let length = |value: &Value| value.as_str().map(|text| text.chars().count());
    unless(length(&body["routing_key"]) == Some(32), "routing_key");
    unless(length(&body["dedup_key"]).is_some_and(|length| (1..=255).contains(&length)), "dedup_key");
    let known = ["routing_key", "event_action", "dedup_key", "payload", "images", "links", "client", "client_url"];
    let all_known = |value: &Value, known: &[&str]| {
        value.as_object().is_none_or(|fields| fields.keys().all(|name| known.contains(&name.as_str())))
    };
    unless(all_known(&body, &known), "unknown field");
    if body["event_action"] == "trigger" {
        let payload = &body["payload"];
        unless(length(&payload["summary"]).is_some_and(|length| (1..=1024).contains(&length)), "summary");
        unless(length(&payload["source"]).is_some_and(|length| length > 0), "source");
        let severities = ["critical", "error", "warning", "info"];
        unless(payload["severity"].as_str().is_some_and(|severity| severities.contains(&severity)), "severity");
        let time = payload["timestamp"].as_str().is_none_or(|time| time.parse::<jiff::Timestamp>().is_ok());
        unless(time, "timestamp");
        let known = ["summary", "source", "severity", "timestamp", "component", "group", "class", "custom_details"];
        unless(all_known(payload, &known), "unknown field of payload");
        for link in body["links"].as_array().into_iter().flatten() {
            unless(link["href"].as_str().is_some_and(|href| href.starts_with("http")), "link");
        }
    } else {
        unless(body["event_action"] == "resolve", "event_action");
    }
    found
}
