//! The counter of events that matched no endpoint.

use prometheus::{Encoder as _, Registry, Result, TextEncoder};

use super::family::counter_vec;

/// Appends the counts, given by event type, to a metrics page.
pub fn append_to(mut page: Vec<u8>, counts: &[(String, i64)]) -> Result<Vec<u8>> {
    let registry = Registry::new();
    let help = "Application events that matched no endpoint, for up to 100 types.";
    let counter = counter_vec(&registry, "surehook_unmatched_events_total", help, &["type"])?;
    for (event_type, events) in counts {
        counter.with_label_values(&[event_type]).inc_by(u64::try_from(*events).unwrap_or(0));
    }
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    Ok(page)
}
