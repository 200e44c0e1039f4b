//! Decides which pages open and resolve, for the outbox and for the watchdog. Pure.
//!
//! 1. A failing member gets a page, unless the message of an open page has named it, or another problem explains it.
//! 2. It gets another if it fails again after a success, or if its failures have grown tenfold since that page.
//! 3. Members with one kind, cause and scope share a page. While that is open, further pages for them are spaced.
//! 4. A page resolves when all that its message named has recovered. A member that flaps must first stay quiet.
//! 5. Dead letters that an open page covers are sent as its updates.
//!
//! An alert that is sent only when it opens hides every later fault of its subject, and sending every change floods the
//! pager. Flapping delays the resolve and not the page, because a late resolve costs less than silence during a fault.
//!
//! A `dedup_key` ends in a number that all processes share. Random keys would give each process its own page, and one
//! fixed key would let a late resolve close the next page.

mod dead_letters;
mod explanation;
mod failing;
mod ledger;
mod spacing;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{HashMap, HashSet};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::problem::page::{NamedMember, Page, PageNumbers, PageUpdate, UpdateTopic};
use surehook_core::model::alerts::problem::scopes::Scopes;
use surehook_core::model::alerts::problem::{Cause, Kind, OpenProblem};
use uuid::Uuid;

use self::explanation::Explanations;
use self::failing::FailingMember;
use self::ledger::Ledger;

/// Flapping is detected within this time, so the planner needs no page that resolved earlier.
pub(super) const HISTORY: SignedDuration = SignedDuration::from_hours(1);
pub(super) const FLAPPING_QUIET: SignedDuration = SignedDuration::from_mins(10);

/// What is wrong now.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    /// Oldest first.
    pub(super) problems: &'a [OpenProblem],
    pub(super) scopes: &'a Scopes,
    pub(super) numbers: &'a PageNumbers,
    /// The kinds that open no page.
    pub(super) mute: &'a [String],
    /// A member that flaps has recovered when it has not failed for this long.
    pub(super) quiet: SignedDuration,
    pub(super) now: Timestamp,
}

/// The pages to store. Those that open or resolve are also sent.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) opened: Vec<Page>,
    /// Open pages whose members have changed their state.
    pub(super) changed: Vec<Page>,
    pub(super) resolved: Vec<Page>,
    /// These are sent before the resolves.
    pub(super) updates: Vec<PageUpdate>,
}

/// The changes to make now. `pages` are the open ones and those that resolved within [`HISTORY`], oldest first.
pub(super) fn plan(facts: Facts<'_>, pages: &[Page]) -> Plan {
    let failing = failing::list(facts);
    let mut ledger = Ledger::updated(pages, &failing, facts);
    let explanations = Explanations::new(&ledger.pages, &failing, facts);
    let mut due = ledger.unreported(&failing);
    due.retain(|member| !member.is_muted && !explanations.explain(member));

    let mut plan = Plan { opened: open_pages(&ledger, &due, facts), ..Plan::default() };
    // A new page may count the same dead letters. The next plan knows which ones are left.
    if plan.opened.iter().all(|page| page.kind != Kind::DeadLetters) {
        plan.updates = dead_letters::report(&mut ledger, &failing, facts.now);
    }

    for (before, page) in pages.iter().zip(ledger.pages) {
        if before.is_open() && !page.is_open() {
            let missed: usize = page.named.iter().map(|named| named.missed_pages.len()).sum();
            if missed > 0 {
                plan.updates.push(PageUpdate { page: page.message.clone(), topic: UpdateTopic::MissedPages(missed) });
            }
            plan.resolved.push(page);
        } else if before.named != page.named {
            plan.changed.push(page);
        }
    }
    plan
}

/// The subjects whose problem of this kind is an effect of another problem.
pub(super) fn explained_subjects(facts: Facts<'_>, kind: Kind) -> HashSet<String> {
    let failing = failing::list(facts);
    let explanations = Explanations::new(&[], &failing, facts);
    let explained = failing.iter().filter(|member| member.kind == kind && explanations.explain(member));
    explained.map(|member| member.subject.to_owned()).collect()
}

fn open_pages(ledger: &Ledger, due: &[&FailingMember<'_>], facts: Facts<'_>) -> Vec<Page> {
    let mut numbers = facts.numbers.clone();
    let mut opened = Ledger::new(facts.now);

    for mut group in groups(due) {
        // A page that has just opened for another stage of the failure may have named them.
        group.retain(|failing| opened.entry_of(failing).is_none() && !opened.has_similar(failing));
        let Some(lead) = text::lead(&group) else { continue };
        let certain = group.iter().filter(|failing| !failing.member.is_tentative);
        let failed_at = certain.map(|failing| failing.failed_at()).fold(facts.now, Timestamp::min);
        if spacing::due_at(&ledger.pages, lead, &group, failed_at).is_some_and(|due_at| facts.now < due_at) {
            continue;
        }
        let number = numbers.take_next(lead.kind.name(), lead.subject);
        let alert_id = lead.open.alert_id;
        let mut pages = ledger.pages.iter().chain(&opened.pages);
        let is_id_taken = lead.open.has_page || pages.any(|page| page.id() == alert_id);
        let page_id = if is_id_taken { Uuid::new_v5(&alert_id, &number.to_be_bytes()) } else { alert_id };
        let name = |failing: &&FailingMember<'_>| NamedMember {
            cause: failing.member.cause.or(lead.member.cause),
            is_flapping: ledger.is_flapping(failing),
            ..failing.named(facts.now)
        };
        opened.push(Page {
            message: text::message(page_id, number, lead, &group, facts.now),
            kind: lead.kind,
            alert_id,
            number,
            scope: lead.scope.clone(),
            failed_at,
            named: group.iter().map(name).collect(),
        });
    }
    opened.pages
}

/// Gathers the members by kind, cause and scope, in the order of their problems.
///
/// A tentative member starts no group. It joins one, so that it needs no page of its own a moment later.
fn groups<'a, 'b>(due: &[&'a FailingMember<'b>]) -> Vec<Vec<&'a FailingMember<'b>>> {
    let mut groups: Vec<Vec<&'a FailingMember<'b>>> = Vec::new();
    let mut positions: HashMap<(Kind, &str, Cause), usize> = HashMap::new();
    let mut first_of_scope: HashMap<(Kind, &str), usize> = HashMap::new();

    for failing in due.iter().copied().filter(|failing| !failing.member.is_tentative) {
        let key = (failing.kind, failing.scope.as_str(), failing.member.cause.class());
        let position = *positions.entry(key).or_insert(groups.len());
        if position == groups.len() {
            groups.push(Vec::new());
        }
        groups[position].push(failing);
        first_of_scope.entry((failing.kind, failing.scope.as_str())).or_insert(position);
    }

    for failing in due.iter().copied().filter(|failing| failing.member.is_tentative) {
        let position = match failing.member.cause {
            Cause::Unspecified => first_of_scope.get(&(failing.kind, failing.scope.as_str())),
            cause => positions.get(&(failing.kind, failing.scope.as_str(), cause.class())),
        };
        if let Some(position) = position {
            groups[*position].push(failing);
        }
    }
    groups
}
