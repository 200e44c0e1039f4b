//! Reports the dead letters that get no page of their own, as updates of the page that covers them.
//!
//! For example, a push fails at 10:00 and gets its page at 10:01. At 10:08 surehook gives up. That is the same failure,
//! but repairing the receiver no longer delivers the push, so an update says how to replay it.
//!
//! Further dead letters get further updates. The pages of one scope and cause share them, and each waits for as long as
//! the fault had lasted at the previous one, so an outage sends few.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::problem::page::{NamedMember, Page, PageUpdate, ReportedLetters, UpdateTopic};
use surehook_core::model::alerts::problem::{Cause, Kind};

use super::failing::FailingMember;
use super::ledger::{Ledger, Position};
use super::spacing::WAIT_MAX;
use super::text;

const WAIT_MIN: SignedDuration = SignedDuration::from_mins(1);

/// The updates that are due. Records them in their pages.
pub(super) fn report(ledger: &mut Ledger, failing: &[FailingMember<'_>], now: Timestamp) -> Vec<PageUpdate> {
    let mut unreported: BTreeMap<_, Vec<(Position, &FailingMember<'_>)>> = BTreeMap::new();
    for failing in failing.iter().filter(|failing| failing.kind == Kind::DeadLetters) {
        if failing.is_muted || failing.member.is_tentative || is_reported(ledger, failing, now) {
            continue;
        }
        if let Some((page, entry)) = ledger.covering_entry(failing) {
            unreported.entry(fault_of(&ledger.pages[page])).or_default().push(((page, entry), failing));
        }
    }

    let mut updates = Vec::new();
    for entries in unreported.into_values() {
        let group = Vec::from_iter(entries.iter().map(|(_, failing)| *failing));
        let oldest = entries.iter().map(|((page, _), _)| *page).min();
        let (Some(oldest), Some(lead)) = (oldest, text::lead(&group)) else { continue };
        let page = &ledger.pages[oldest];
        if now < due_at(page, &ledger.pages) {
            continue;
        }

        let letters = text::message(page.id(), page.number, lead, &group, now);
        updates.push(PageUpdate { page: page.message.clone(), topic: UpdateTopic::DeadLetters(Box::new(letters)) });
        for ((page, entry), failing) in entries {
            record(&mut ledger.pages[page].named[entry], failing.letters(now));
        }
    }
    updates
}

fn fault_of(page: &Page) -> (String, Cause) {
    (page.scope.clone(), page.message.cause.class())
}

/// The time alone would miss a dead letter that was committed late, and the count one that failed again in a replay.
fn is_reported(ledger: &Ledger, failing: &FailingMember<'_>, now: Timestamp) -> bool {
    let current = failing.letters(now);
    ledger.candidates(failing).any(|((page, _), named)| {
        // An earlier release has recorded only the count.
        if named.kind == Kind::DeadLetters && named.dead_letters.is_empty() {
            let is_own = ledger.pages[page].is_open() && failing.is(named) && failing.has_cause_of(named);
            return is_own && (named.member.is_none() || current.count <= named.failures);
        }
        let mut same = named.dead_letters.iter().filter(|reported| reported.key == current.key);
        same.any(|reported| current.count <= reported.count && current.dead_at <= reported.dead_at)
    })
}

fn due_at(page: &Page, pages: &[Page]) -> Timestamp {
    let of_fault = pages.iter().filter(|other| other.is_open() && fault_of(other) == fault_of(page));
    let reported = of_fault.flat_map(|other| &other.named).flat_map(|named| &named.dead_letters);
    let last_at = reported.map(|letters| letters.reported_at).fold(page.opened_at(), Timestamp::max);
    last_at + last_at.duration_since(page.opened_at()).clamp(WAIT_MIN, WAIT_MAX)
}

/// A record only grows, so that two members with one key cannot report each other's dead letters in turn.
fn record(named: &mut NamedMember, letters: ReportedLetters) {
    match named.dead_letters.iter_mut().find(|reported| reported.key == letters.key) {
        Some(reported) => {
            reported.count = reported.count.max(letters.count);
            reported.dead_at = reported.dead_at.max(letters.dead_at);
            reported.reported_at = letters.reported_at;
        }
        None => named.dead_letters.push(letters),
    }
}
