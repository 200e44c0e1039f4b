//! Decides which pages open and resolve, for the outbox and for the watchdog. Pure.
//!
//! 1. A page is due for a member in trouble unless an open page has named it with the same cause, and it has not worked
//!    since.
//! 2. The members that are due with one kind, cause and scope share a page, and further pages for them are spaced.
//! 3. A page resolves when none of its members is in trouble.
//!
//! A member also waits while a page about its problem's cause has named it, as `explanation` describes.

mod explanation;
mod naming;
#[cfg(test)]
mod property;
mod spacing;
#[cfg(test)]
mod tests;
mod text;
mod trouble;

use std::collections::HashMap;

use jiff::Timestamp;
use uuid::Uuid;

use self::explanation::Explanations;
use self::naming::NamedPages;
pub use self::spacing::HISTORY;
use self::trouble::Trouble;
use super::page::{NamedMember, Page, PageNumbers};
use super::scopes::Scopes;
use super::{Cause, Kind, Problem};

/// A problem with its open alert.
#[derive(Clone, Debug)]
pub struct OpenProblem {
    pub problem: Problem,
    pub alert_id: Uuid,
    pub opened_at: Timestamp,
    /// Its cause and members are known. Earlier releases store neither.
    pub is_described: bool,
    /// A page already has the id of the alert.
    pub has_page: bool,
}

impl OpenProblem {
    /// A problem that has no stored alert.
    pub fn unstored(problem: Problem, now: Timestamp) -> Self {
        Self { problem, alert_id: Uuid::new_v4(), opened_at: now, is_described: true, has_page: false }
    }
}

/// What is wrong now.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// Oldest first.
    pub problems: &'a [OpenProblem],
    pub scopes: &'a Scopes,
    pub numbers: &'a PageNumbers,
    /// The kinds that open no page.
    pub mute: &'a [String],
    pub now: Timestamp,
}

/// The pages to store. Those that open or resolve are also sent.
#[derive(Debug, Default)]
pub struct Plan {
    pub opened: Vec<Page>,
    /// Open pages that have gained or lost members.
    pub changed: Vec<Page>,
    pub resolved: Vec<Page>,
}

/// The changes to make now. `pages` are the open ones and those that resolved within [`HISTORY`], oldest first.
pub fn plan(facts: Facts<'_>, pages: &[Page]) -> Plan {
    let troubles = trouble::list(facts);
    let mut current = pages.to_vec();
    naming::adopt_members(&mut current, &troubles, facts.now);

    // A failure that passes to its next stage joins its page before the earlier stage leaves it.
    let mut named = NamedPages::new(current, facts.now);
    let mut unnamed = Vec::from_iter(troubles.iter().filter(|trouble| trouble.can_be_named()));
    unnamed.retain(|trouble| !named.join(trouble));
    let mut current = named.into_pages();
    naming::drop_recovered(&mut current, &troubles, facts.now);

    let explanations = Explanations::new(&current, &troubles, facts);
    unnamed.retain(|trouble| !explanations.explain(trouble));
    let mut named = NamedPages::new(current, facts.now);
    open_pages(&mut named, &unnamed, facts);
    differences(pages, named.into_pages())
}

fn open_pages(pages: &mut NamedPages, unnamed: &[&Trouble<'_>], facts: Facts<'_>) {
    let mut numbers = None;
    for mut group in groups(unnamed) {
        // A page that has just opened for another stage of the failure may have named them.
        group.retain(|trouble| !pages.join(trouble));
        let Some(lead) = text::lead(&group) else { continue };
        let failed_at = group.iter().filter(|trouble| !trouble.is_tentative).map(|trouble| trouble.failed_at());
        let failed_at = failed_at.fold(facts.now, Timestamp::min);
        if spacing::due_at(pages.all(), lead, &group, failed_at).is_some_and(|due_at| facts.now < due_at) {
            continue;
        }
        let numbers: &mut PageNumbers = numbers.get_or_insert_with(|| facts.numbers.clone());
        let number = numbers.take_next(lead.kind().name(), lead.subject());
        let alert_id = lead.open.alert_id;
        let is_id_taken = lead.open.has_page || pages.all().iter().any(|page| page.id() == alert_id);
        let page_id = if is_id_taken { Uuid::new_v5(&alert_id, &number.to_be_bytes()) } else { alert_id };
        let name =
            |trouble: &&Trouble<'_>| NamedMember { cause: trouble.cause.or(lead.cause), ..trouble.named(facts.now) };
        pages.push(Page {
            message: text::message(page_id, number, lead, &group, facts.now),
            kind: lead.kind(),
            alert_id,
            number,
            scope: lead.scope.clone(),
            failed_at,
            named: group.iter().map(name).collect(),
        });
    }
}

/// Gathers the troubles by kind, cause and scope, in the order of their problems.
///
/// A tentative trouble starts no group. It joins one, so that its member needs no page of its own a moment later.
fn groups<'a, 'b>(troubles: &[&'a Trouble<'b>]) -> Vec<Vec<&'a Trouble<'b>>> {
    let mut groups: Vec<Vec<&'a Trouble<'b>>> = Vec::new();
    let mut positions: HashMap<(Kind, &str, Cause), usize> = HashMap::new();
    let mut first_of_scope: HashMap<(Kind, &str), usize> = HashMap::new();
    for trouble in troubles.iter().copied().filter(|trouble| !trouble.is_tentative) {
        let position =
            *positions.entry((trouble.kind(), trouble.scope.as_str(), trouble.cause.class())).or_insert(groups.len());
        if position == groups.len() {
            groups.push(Vec::new());
        }
        groups[position].push(trouble);
        first_of_scope.entry((trouble.kind(), trouble.scope.as_str())).or_insert(position);
    }
    for trouble in troubles.iter().copied().filter(|trouble| trouble.is_tentative) {
        let position = match trouble.cause {
            Cause::Unspecified => first_of_scope.get(&(trouble.kind(), trouble.scope.as_str())),
            cause => positions.get(&(trouble.kind(), trouble.scope.as_str(), cause.class())),
        };
        if let Some(position) = position {
            groups[*position].push(trouble);
        }
    }
    groups
}

/// `after` begins with the pages of `before`, in the same order.
fn differences(before: &[Page], after: Vec<Page>) -> Plan {
    let mut plan = Plan::default();
    for (position, page) in after.into_iter().enumerate() {
        match before.get(position) {
            None => plan.opened.push(page),
            Some(old) if old.is_open() && !page.is_open() => plan.resolved.push(page),
            Some(old) if old.named != page.named => plan.changed.push(page),
            Some(_) => {}
        }
    }
    plan
}
