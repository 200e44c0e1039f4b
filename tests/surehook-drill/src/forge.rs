//! Audits the second endpoint, which has a forge format and a ref filter. No I/O.

use std::collections::HashMap;

use bytes::Bytes;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;

use crate::records::{Delivery, RecordedEvent, Records, Status, ZEROS};
use crate::verdict::{Kind, Verdict};

/// The endpoint's name.
pub(crate) const ENDPOINT: &str = "forge";
/// The endpoint's filter. `Format::receives` states the same rule without globs.
pub(crate) const FILTER: [&str; 6] = ["--branch", "**", "--branch", "!*/1", "--tag", "*-0"];

/// The endpoint's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "each variant is the format of the same name")]
pub enum Format {
    Github,
    Gitea,
    Gitlab,
}

impl Format {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Github => "github",
            Self::Gitea => "gitea",
            Self::Gitlab => "gitlab",
        }
    }

    fn receives(self, event: &RecordedEvent) -> bool {
        match event.name.strip_prefix("refs/heads/") {
            // Gitea sends no push event for a deleted branch.
            Some(branch) => !(branch.ends_with("/1") || self == Self::Gitea && event.after == ZEROS),
            None => event.name.starts_with("refs/tags/") && event.name.ends_with("-0"),
        }
    }
}

/// Checks that exactly the events that pass the filter arrived, in order, and that repeats have identical bodies.
/// `requests` holds the id and body of every request, in order of arrival.
pub fn audit(
    format: Format,
    records: &Records,
    deliveries: &[Delivery],
    requests: &[(String, Bytes)],
    verdict: &mut Verdict,
) {
    let mut awaited: HashMap<_, _> =
        records.recorded.iter().filter(|event| format.receives(event)).map(|event| (&event.event_id, event)).collect();
    verdict.forge_filtered = records.recorded.len() - awaited.len();
    let event_ids: HashMap<_, _> = deliveries.iter().map(|sent| (&sent.delivery_id, &sent.event_id)).collect();
    let (mut bodies, mut newest) = (HashMap::new(), HashMap::new());
    for (id, body) in requests {
        let name = || format!("forge delivery {id}");
        if let Some(earlier) = bodies.insert(id, body) {
            verdict.find(Kind::Changed, usize::from(earlier != body), name);
        } else if let Some(event) = event_ids.get(id).and_then(|event_id| awaited.remove(event_id)) {
            verdict.forge_delivered += 1;
            verdict.find(Kind::Changed, usize::from(!describes(body, event)), name);
            let newest = newest.entry((&event.repository, &event.epoch)).or_insert(event.sequence);
            let late = event.sequence < *newest && !records.replayed.contains(&event.event_id);
            verdict.find(Kind::OutOfOrder, usize::from(late), name);
            *newest = event.sequence.max(*newest);
        } else {
            verdict.find(Kind::Invented, 1, || format!("{} has an unknown, filtered or duplicated event", name()));
        }
    }
    for delivery in deliveries {
        let kind = match delivery.status {
            Status::Published => continue,
            Status::Pending => Kind::Pending,
            Status::Dead => Kind::Dead,
        };
        awaited.remove(&delivery.event_id);
        verdict.find(kind, 1, || format!("forge delivery {}", delivery.delivery_id));
    }
    for event in records.recorded.iter().filter(|event| awaited.contains_key(&event.event_id)) {
        verdict.find(Kind::Lost, 1, || format!("{} ({}) did not reach the forge endpoint", event.event_id, event.name));
    }
}

fn describes(body: &[u8], event: &RecordedEvent) -> bool {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    body["repository"]["name"] == event.repository
        && body["ref"] == event.name
        && body["before"] == event.before
        && body["after"] == event.after
}
