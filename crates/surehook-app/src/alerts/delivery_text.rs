//! Names a delivery in the alerts about an endpoint, which usually serves many repositories.

use serde::Deserialize;
use surehook_capture::payload::relayed::Relayed;
use surehook_core::model::pushes::payload::EVENT_TYPE;

pub(super) const NAME_CHARS_MAX: usize = 200;

/// The aggregate of an application's event may identify a person, so only its type is named.
pub(super) fn describe(event_type: &str, aggregate_name: &str, payload_start: Option<&[u8]>) -> String {
    let repository = format!("{aggregate_name:.NAME_CHARS_MAX$}");
    if let Some(name) = Relayed::name_in(event_type) {
        return format!("the {name} event of {repository}");
    }
    if event_type != EVENT_TYPE {
        return format!("an event of type {event_type}");
    }
    match payload_start.and_then(RefUpdate::read) {
        Some(RefUpdate { name, deleted: true, .. }) => {
            format!("the deletion of {name:.NAME_CHARS_MAX$} in {repository}")
        }
        Some(RefUpdate { name, after, .. }) => {
            let commit = after.map(|commit| format!(" of {commit:.7}")).unwrap_or_default();
            format!("the push{commit} to {name:.NAME_CHARS_MAX$} in {repository}")
        }
        None => format!("a push to {repository}"),
    }
}

#[derive(Deserialize)]
struct RefUpdate {
    #[serde(rename = "ref")]
    name: String,
    after: Option<String>,
    #[serde(default)]
    deleted: bool,
}

impl RefUpdate {
    /// In a push payload, these fields precede `forced`, and the commits follow it.
    fn read(payload_start: &[u8]) -> Option<Self> {
        let text = String::from_utf8_lossy(payload_start);
        let closed = text.split_once(r#","forced":"#).map(|(start, _)| format!("{start}}}"));
        serde_json::from_str(closed.as_deref().unwrap_or(&text)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_is_named_by_its_repository_and_its_ref_or_type() {
        let cut = r#"{"ref":"refs/heads/a,\"forced\":","deleted":false,"forced":true,"commits":[{"id"#;
        for (event_type, payload, expected) in [
            (EVENT_TYPE, Some(cut), r#"the push to refs/heads/a,"forced": in acme/app"#),
            (EVENT_TYPE, Some(r#"{"ref":"refs/tags/v1","deleted":true}"#), "the deletion of refs/tags/v1 in acme/app"),
            (
                EVENT_TYPE,
                Some(r#"{"ref":"refs/heads/a","after":"434ed2c0a1"}"#),
                "the push of 434ed2c to refs/heads/a in acme/app",
            ),
            (EVENT_TYPE, Some("not JSON"), "a push to acme/app"),
            (EVENT_TYPE, None, "a push to acme/app"),
            ("surehook.relay.gitea.pull_request.pull_request_sync", None, "the pull_request event of acme/app"),
            ("OrderPlaced", Some("{}"), "an event of type OrderPlaced"),
        ] {
            assert_eq!(describe(event_type, "acme/app", payload.map(str::as_bytes)), expected);
        }
    }
}
