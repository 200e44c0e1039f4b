//! Hides the credentials in a view's JSON, by field name. The API and the command line share these rules.

use serde::Serialize;
use serde_json::{Map, Value};
use surehook_core::model::outline::Outline;

use super::mask::Mask;

/// Event contents, names, manifests, secrets that are shown once, and URLs that cannot hold credentials.
const UNMASKED_FIELDS: [&str; 17] = [
    "manifest",
    "payload",
    "body",
    "aggregate_id",
    "aggregate_name",
    "ordering_key",
    "event_type",
    "event_types",
    "owner",
    "secret",
    "token",
    "web_url",
    "clone_url",
    "ssh_url",
    "remote_url",
    "hook_url",
    "runbook",
];

impl Mask {
    /// Encodes a view as compact JSON. Holds at most two copies of it at a time.
    pub fn json(self, view: impl Serialize) -> serde_json::Result<Vec<u8>> {
        let mut outline = Outline::of(&view)?;
        drop(view);
        if self == Self::Hide {
            hide(&mut outline.tree);
        }
        outline.to_bytes()
    }
}

fn hide(value: &mut Value) {
    match value {
        Value::String(text) if text.contains("://") => *text = Mask::Hide.text(text),
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(fields) => hide_fields(fields),
        _ => {}
    }
}

fn hide_fields(fields: &mut Map<String, Value>) {
    let url = fields.get("url").and_then(Value::as_str).unwrap_or_default().to_owned();
    for (name, value) in fields.iter_mut().filter(|(name, _)| !UNMASKED_FIELDS.contains(&name.as_str())) {
        match (name.as_str(), value) {
            ("url" | "webhook_url" | "location", Value::String(text)) => *text = Mask::Hide.url(text),
            ("headers", Value::Object(headers)) => {
                for (name, value) in headers {
                    *value = Mask::Hide.header(name, value.as_str().unwrap_or_default()).into();
                }
            }
            ("template", Value::Object(template)) => {
                if let Some(Value::String(path)) = template.get_mut("path") {
                    *path = Mask::Hide.path_at(&url, path);
                }
            }
            (_, other) => hide(other),
        }
    }
}
