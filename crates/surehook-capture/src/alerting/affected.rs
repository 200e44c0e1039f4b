//! Names a delivery in the alerts about an endpoint, which usually serves many repositories.

use serde::Deserialize;
use surehook_core::model::event::EVENT_TYPE;
use surehook_core::model::problem::{Kind, Problem};
use surehook_outbox::internal::stuck::{self, Stuck, StuckEvent};
use surehook_outbox::{DatabaseError, Sql};
use uuid::Uuid;

use crate::payload::relayed::Relayed;

pub(super) const NAME_CHARS_MAX: usize = 200;
/// A read has the start of one payload for each, and an outage can affect any number of them.
const ENDPOINTS_PER_READ: usize = 100;

/// Ends the details of each problem about failing or waiting deliveries with the delivery that shows it best.
pub async fn name_deliveries(client: &impl Sql, problems: &mut [Problem]) -> Result<(), DatabaseError> {
    for (kind, which, label) in [
        (Kind::DeadLetters, Stuck::LatestDeadLetter, "that dead letter is"),
        (Kind::EndpointFailing, Stuck::OldestFailing, "the oldest failing delivery is"),
        (Kind::CircuitOpen, Stuck::OldestFailing, "the oldest failing delivery is"),
        (Kind::OldestPending, Stuck::OldestPending, "the oldest delivery is"),
    ] {
        let of_kind = problems.iter().filter(|problem| problem.kind == kind);
        let endpoint_ids: Vec<Uuid> = of_kind.filter_map(|problem| problem.subject.parse().ok()).collect();
        for endpoint_ids in endpoint_ids.chunks(ENDPOINTS_PER_READ) {
            for event in stuck::events(client, endpoint_ids, which).await? {
                let subject = event.endpoint_id.to_string();
                for problem in problems.iter_mut().filter(|problem| problem.kind == kind && problem.subject == subject)
                {
                    problem.details += &format!("; {label} {}", describe(&event));
                }
            }
        }
    }
    Ok(())
}

/// The aggregate of an application's event may identify a person, so only its type is named.
pub(super) fn describe(event: &StuckEvent) -> String {
    let StuckEvent { event_type, aggregate_name, .. } = event;
    let repository = format!("{aggregate_name:.NAME_CHARS_MAX$}");
    if let Some(name) = Relayed::name_in(event_type) {
        return format!("the {name} event of {repository}");
    }
    if event_type != EVENT_TYPE {
        return format!("an event of type {event_type}");
    }
    match event.payload_start.as_deref().and_then(RefUpdate::read) {
        Some(RefUpdate { name, deleted: true }) => format!("the deletion of {name:.NAME_CHARS_MAX$} in {repository}"),
        Some(RefUpdate { name, deleted: false }) => format!("the push to {name:.NAME_CHARS_MAX$} in {repository}"),
        None => format!("a push to {repository}"),
    }
}

#[derive(Deserialize)]
struct RefUpdate {
    #[serde(rename = "ref")]
    name: String,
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
            (EVENT_TYPE, Some("not JSON"), "a push to acme/app"),
            (EVENT_TYPE, None, "a push to acme/app"),
            ("surehook.relay.gitea.pull_request.pull_request_sync", None, "the pull_request event of acme/app"),
            ("OrderPlaced", Some("{}"), "an event of type OrderPlaced"),
        ] {
            let event = StuckEvent {
                endpoint_id: Uuid::nil(),
                event_type: event_type.into(),
                aggregate_name: "acme/app".into(),
                payload_start: payload.map(|text| text.as_bytes().to_vec()),
            };
            assert_eq!(describe(&event), expected);
        }
    }
}
