//! Warns about payloads that were encoded as JSON twice. They are valid, and are sent unchanged.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use serde::de::IgnoredAny;

/// The most event types that a process warns about.
const EVENT_TYPES_MAX: usize = 100;

static REPORTED_TYPES: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Logs one warning for each event type.
pub(super) fn warn_once(event_type: &str, body: &[u8]) {
    if !body.starts_with(b"\"{") && !body.starts_with(b"\"[") {
        return;
    }
    let mut reported = REPORTED_TYPES.lock();
    if reported.len() < EVENT_TYPES_MAX && !reported.contains(event_type) && is_json_in_a_string(body) {
        reported.insert(event_type.to_owned());
        tracing::warn!(
            event_type,
            "a payload is a string that contains JSON, so it was probably encoded twice; if the application passes JSON \
             text, call outbox_publish_json"
        );
    }
}

fn is_json_in_a_string(body: &[u8]) -> bool {
    serde_json::from_slice::<String>(body).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(&text).is_ok())
}
