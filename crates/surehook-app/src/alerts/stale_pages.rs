//! Keeps a repaired chat or pager from getting the pages that came and went while it was failing.
//!
//! Their deliveries are skipped during the outage, because a worker sends them as soon as it ends. The page about the
//! endpoint itself collects their ids, and the planner reports their number when that page resolves. Native receivers and
//! templates can be programs, so they get every message.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use serde::Deserialize;
use surehook_core::model::alerts::ALERT_EVENT;
use surehook_core::model::alerts::problem::page::Page;
use surehook_core::model::alerts::problem::{Kind, subject_id};
use surehook_outbox::model::endpoint::PAGERDUTY;
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::alerts;
use uuid::Uuid;

use super::sql::pagers::dead_alerts;
use super::sql::pages;
use super::sql::pending_alerts::{self, PendingAlert};

/// The fields of an alert's payload that decide whether it is stale.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Message {
    event_type: String,
    /// The id of its page.
    alert_id: Uuid,
    kind: String,
    state: String,
    members: Vec<String>,
}

/// Skips the stale messages of the endpoints that have an open page about their own failure. Idempotent.
///
/// It reads the pages that resolved within `history`.
pub(super) async fn skip(transaction: &Transaction<'_>, history: SignedDuration) -> Result<(), DatabaseError> {
    if !alerts::try_lock(transaction).await? {
        return Ok(());
    }
    let pages = pages::list_recent(transaction, history).await?;
    let letters = dead_alerts(transaction).await?;

    let mut seen = BTreeSet::new();
    for outage in pages.iter().filter(|page| page.kind == Kind::AlertEndpointFailing && page.is_open()) {
        // A change of the cause opens a second page about the endpoint.
        let Some(endpoint_id) = subject_id(&outage.message.alert.subject).filter(|id| seen.insert(*id)) else {
            continue;
        };
        let pending = pending_alerts::list(transaction, endpoint_id).await?;

        let mut missed = BTreeSet::new();
        for of_lane in find(&pending, &pages).chunk_by(|one, other| one.lane_id == other.lane_id) {
            if pending_alerts::skip(transaction, of_lane).await? {
                missed.extend(of_lane.iter().map(|alert| Message::read(&alert.payload).alert_id));
            }
        }

        // A trigger that is a dead letter is no longer replayed once its page has resolved.
        let dead = letters.iter().filter(|letter| letter.endpoint_id == endpoint_id);
        let triggers = dead.map(|letter| Message::read(&letter.payload)).filter(Message::is_trigger);
        let has_ended = |id: &Uuid| {
            pages.iter().any(|page| page.id() == *id && page.message.alert.resolved_at >= Some(outage.opened_at()))
        };
        missed.extend(triggers.map(|trigger| trigger.alert_id).filter(has_ended));

        let mut outage = outage.clone();
        if let Some(named) = outage.named.first_mut().filter(|named| !missed.is_subset(&named.missed_pages)) {
            named.missed_pages.extend(missed);
            pages::update(transaction, &outage).await?;
        }
    }
    Ok(())
}

/// Those of one endpoint's pending alerts that it no longer needs, in their order.
pub(super) fn find<'a>(pending: &'a [PendingAlert], pages: &[Page]) -> Vec<&'a PendingAlert> {
    let pending = Vec::from_iter(pending.iter().map(|alert| (alert, Message::read(&alert.payload))));

    let mut stale = Vec::new();
    for (alert, message) in &pending {
        let of_page = || pending.iter().filter(|(_, other)| other.alert_id == message.alert_id);
        let Some((trigger, _)) = of_page().find(|(_, other)| other.is_trigger()) else { continue };
        // A chat does not get every resolve, and the list of pages has only recent ones.
        let has_ended = of_page().any(|(_, other)| other.is_resolve())
            || pages.iter().any(|page| page.id() == message.alert_id && !page.is_open());
        // A pager shows nothing for a needless resolve, and the watchdog may have sent it the trigger directly.
        let needs_resolve = trigger.may_have_arrived || alert.format == PAGERDUTY;
        let is_needed = (message.is_resolve() && needs_resolve) || message.outlasts_page(pages);
        if has_ended && !is_needed {
            stale.push((*alert, message.alert_id));
        }
    }

    // Without a failing delivery, the endpoint would count as repaired. One page stays until another is failing.
    let failing = pending.iter().filter(|(alert, _)| alert.is_failing).count();
    let stale_failing = Vec::from_iter(stale.iter().filter(|(alert, _)| alert.is_failing).map(|(_, page_id)| *page_id));
    if stale_failing.len() == failing {
        stale.retain(|(_, page_id)| Some(page_id) != stale_failing.first());
    }
    stale.into_iter().map(|(alert, _)| alert).collect()
}

impl Message {
    fn read(payload: &[u8]) -> Self {
        serde_json::from_slice(payload).unwrap_or_default()
    }

    fn is_trigger(&self) -> bool {
        self.event_type == ALERT_EVENT && self.state == "open"
    }

    fn is_resolve(&self) -> bool {
        self.event_type == ALERT_EVENT && self.state == "resolved"
    }

    /// A page about an alert endpoint carries the number of missed pages. A follow-up or update belongs to one page, but
    /// can also report the builds or dead letters that keep another open.
    fn outlasts_page(&self, pages: &[Page]) -> bool {
        let mut still_failing = pages.iter().filter(|page| page.is_open()).flat_map(|page| &page.message.members);
        self.kind == Kind::AlertEndpointFailing.name()
            || (self.event_type != ALERT_EVENT && still_failing.any(|member| self.members.contains(member)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use surehook_core::model::alerts::Alert;
    use surehook_core::model::alerts::problem::page::PageMessage;

    use super::*;

    /// A word is a trigger (`+`), an update (`=`) or a resolve (`-`) of a page, and then whether it is failing (`!`) or
    /// may have arrived (`?`). Page 9 is about an alert endpoint, and page 3 about a member that still fails.
    fn pending(seq: i64, word: &str, format: &str) -> PendingAlert {
        let page: u128 = word[1..2].parse().unwrap();
        let payload = json!({
            "event_type": if word.starts_with('=') { "surehook.alert.update" } else { ALERT_EVENT },
            "alert_id": Uuid::from_u128(page),
            "kind": if page == 9 { "alert_endpoint_failing" } else { "dead_letters" },
            "members": [if page == 3 { "api" } else { "web" }],
            "state": if word.starts_with('-') { "resolved" } else { "open" },
        });
        PendingAlert {
            seq,
            format: format.into(),
            payload: payload.to_string().into(),
            is_failing: word.contains('!'),
            may_have_arrived: word.contains('?'),
            ..PendingAlert::default()
        }
    }

    fn sample_alert() -> Alert {
        let [kind, subject, name, details] = Default::default();
        let opened_at = jiff::Timestamp::UNIX_EPOCH;
        Alert { alert_id: Uuid::nil(), kind, subject, name, details, opened_at, resolved_at: None }
    }

    #[test]
    fn only_the_messages_of_ended_pages_are_stale() {
        let mut open = Page::inherited(PageMessage::new(sample_alert(), 1), Kind::DeadLetters, 1, String::new());
        open.message.members = vec!["api".into()];
        for (format, waiting, kept) in [
            ("slack", "+3 =3 -3", "=3"),
            ("slack", "+1 +2 =2 =1 -2", "+1 =1"),
            ("slack", "=1 -1", "=1 -1"),
            ("slack", "+1? -1 +2 -2", "-1"),
            ("pagerduty", "+1 =1 -1 +2", "-1 +2"),
            ("slack", "+9 =9 -9", "+9 =9 -9"),
            ("slack", "+1! -1 +2! -2 +9", "+1! -1 +9"),
            ("slack", "+1! -1 +2! -2 +9!", "+9!"),
        ] {
            let words = Vec::from_iter((0..).zip(waiting.split(' ')));
            let all = Vec::from_iter(words.iter().map(|(seq, word)| pending(*seq, word, format)));
            let stale = find(&all, std::slice::from_ref(&open));
            let left = words.iter().filter(|(seq, _)| stale.iter().all(|alert| alert.seq != *seq));
            assert_eq!(Vec::from_iter(left.map(|(_, word)| *word)).join(" "), kept, "{format}: {waiting}");
        }
    }
}
