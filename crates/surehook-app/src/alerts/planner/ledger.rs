//! Compares the failing members with those that the messages have named.

use std::collections::{HashMap, HashSet};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::problem::page::{NamedMember, Page};
use surehook_core::model::alerts::problem::scopes::is_outbound_fault;
use surehook_core::model::alerts::problem::{Kind, Listing, RefClass, subject_id};

use super::failing::FailingMember;
use super::spacing::{WAIT_MAX, is_much_worse};
use super::{Facts, HISTORY};

/// A member flaps if this many of its faults have been sent, and have ended, within [`HISTORY`].
const FLAPPING_FAULTS_MIN: usize = 2;

/// The position of a page, and of a member in it.
pub(super) type Position = (usize, usize);

/// Pages, with indexes of their members.
pub(super) struct Ledger {
    pub(super) pages: Vec<Page>,
    by_member: HashMap<String, Vec<Position>>,
    by_subject: HashMap<String, Vec<Position>>,
    now: Timestamp,
}

impl Ledger {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { pages: Vec::new(), by_member: HashMap::new(), by_subject: HashMap::new(), now }
    }

    /// Records which named members have recovered, and resolves the pages that have no others.
    pub(super) fn updated(pages: &[Page], failing: &[FailingMember<'_>], facts: Facts<'_>) -> Self {
        let mut this = Self::new(facts.now);
        for mut page in pages.iter().cloned() {
            if page.is_open() {
                page.named = page.named.iter().flat_map(|named| completed(named, failing, facts.now)).collect();
            }
            this.push(page);
        }

        let renewed: HashSet<Position> = failing.iter().flat_map(|member| this.renew(member, facts.quiet)).collect();
        let problems = facts.problems.iter().map(|open| &open.problem);
        let partial = problems.filter(|problem| problem.listing == Listing::Partial);
        let partial: HashSet<_> = partial.map(|problem| (problem.kind, problem.subject.as_str())).collect();

        for (position, page) in this.pages.iter_mut().enumerate().filter(|(_, page)| page.is_open()) {
            for (index, named) in page.named.iter_mut().enumerate() {
                if !renewed.contains(&(position, index)) && !partial.contains(&(named.kind, named.subject.as_str())) {
                    named.recovered_at.get_or_insert(facts.now);
                }
                // The database's clock can be set back.
                named.named_at = named.named_at.min(facts.now);
                named.recovered_at = named.recovered_at.min(Some(facts.now));
                for letters in &mut named.dead_letters {
                    letters.reported_at = letters.reported_at.min(facts.now);
                }
                named.is_flapping &= named.recovered_at.is_none_or(|at| facts.now < at + facts.quiet);
            }
            if !page.named.iter().any(NamedMember::keeps_page_open) {
                page.message.alert.resolved_at = Some(facts.now.max(page.opened_at()));
            }
        }
        this
    }

    pub(super) fn push(&mut self, page: Page) {
        for (index, named) in page.named.iter().enumerate() {
            self.by_member.entry(named.id().to_owned()).or_default().push((self.pages.len(), index));
            self.by_subject.entry(named.subject.clone()).or_default().push((self.pages.len(), index));
        }
        self.pages.push(page);
    }

    /// The members that no open page reports, and all members of a page on which one has become much worse.
    pub(super) fn unreported<'a, 'b>(&self, failing: &'a [FailingMember<'b>]) -> Vec<&'a FailingMember<'b>> {
        let mut outdated: HashSet<(usize, Kind)> = HashSet::new();
        for failing in failing {
            let entry =
                self.entry_of(failing).filter(|(_, named)| is_much_worse(failing.member.failures, named.failures));
            outdated.extend(entry.map(|(page, _)| (page, failing.kind)));
        }
        Vec::from_iter(failing.iter().filter(|failing| match self.entry_of(failing) {
            Some((page, _)) => outdated.contains(&(page, failing.kind)),
            None => !self.has_similar(failing),
        }))
    }

    /// The entry that reports this failure, with the position of its open page. Of several, it has the highest count.
    pub(super) fn entry_of(&self, failing: &FailingMember<'_>) -> Option<(usize, &NamedMember)> {
        let reporting = self.with_same_failure(failing).filter(|(_, named)| failing.is(named));
        reporting.map(|((page, _), named)| (page, named)).max_by_key(|(page, named)| (named.failures, *page))
    }

    /// Whether a recent page reports the member at another endpoint of the host, or for a more important ref. One repair
    /// usually fixes both, so the member waits for that. It does not keep that page open.
    pub(super) fn has_similar(&self, failing: &FailingMember<'_>) -> bool {
        self.with_same_failure(failing).any(|((page, _), named)| self.is_similar(failing, page, named))
    }

    /// The entry because of which the member gets no page: its own, or else a similar one.
    pub(super) fn covering_entry(&self, failing: &FailingMember<'_>) -> Option<Position> {
        let covering = self
            .with_same_failure(failing)
            .filter(|((page, _), named)| failing.is(named) || self.is_similar(failing, *page, named));
        covering.max_by_key(|(position, named)| (failing.is(named), *position)).map(|(position, _)| position)
    }

    fn is_similar(&self, failing: &FailingMember<'_>, page: usize, named: &NamedMember) -> bool {
        // Two hosts can have such a fault for separate reasons, such as a wrong name each.
        if is_outbound_fault(failing.kind, failing.member.cause) && !failing.has_host_of(named) {
            return false;
        }
        named.id() == failing.member.id
            && self.pages[page].scope == failing.scope
            && (failing.has_refs_of(named) || failing.member.refs == Some(RefClass::Other))
            && !is_much_worse(failing.member.failures, named.failures)
            && self.now < self.pages[page].opened_at() + WAIT_MAX
    }

    pub(super) fn is_flapping(&self, failing: &FailingMember<'_>) -> bool {
        let mut ends = HashSet::new();
        for (_, named) in self.candidates(failing).filter(|(_, named)| failing.is(named)) {
            let has_relapsed = failing.has_cause_of(named) && failing.has_worked_since(named.named_at);
            ends.extend(named.recovered_at.or(has_relapsed.then_some(named.named_at)));
        }
        ends.iter().filter(|at| self.now < **at + HISTORY).count() >= FLAPPING_FAULTS_MIN
    }

    /// Returns the entries of open pages that this member keeps from recovering. Within one kind, the cause does not
    /// matter, so that a cause that comes and goes is sent once.
    fn renew(&mut self, failing: &FailingMember<'_>, quiet: SignedDuration) -> Vec<Position> {
        let own = self.candidates(failing).filter(|((page, _), named)| {
            let is_open = self.pages[*page].is_open() && named.keeps_page_open();
            is_open && failing.is(named) && (named.kind == failing.kind || failing.has_cause_of(named))
        });
        let positions = Vec::from_iter(own.map(|(position, _)| position));
        for (page, index) in &positions {
            let named = &mut self.pages[*page].named[*index];
            let has_relapsed = failing.has_worked_since(named.named_at) && self.now < named.named_at + quiet;
            if named.is_flapping && (has_relapsed || named.recovered_at.is_some()) {
                named.named_at = self.now;
                named.recovered_at = None;
            }
        }
        positions
    }

    fn with_same_failure(&self, failing: &FailingMember<'_>) -> impl Iterator<Item = (Position, &NamedMember)> {
        self.candidates(failing).filter(move |((page, _), named)| {
            let is_failing = self.pages[*page].is_open() && named.recovered_at.is_none();
            let is_same = failing.has_kind_or_stage(named.kind) && failing.has_cause_of(named);
            is_failing && is_same && !failing.has_worked_since(named.named_at)
        })
    }

    /// The entries for this member, or for its whole subject.
    pub(super) fn candidates(&self, failing: &FailingMember<'_>) -> impl Iterator<Item = (Position, &NamedMember)> {
        let of_subject = if failing.is_whole_problem() { &self.by_subject } else { &self.by_member };
        let positions = self.by_member.get(&failing.member.id).into_iter().chain(of_subject.get(failing.subject));
        positions.flatten().map(|&(page, index)| ((page, index), &self.pages[page].named[index]))
    }
}

/// An entry from an earlier release or process can lack its members or its count. It takes the first that are known.
fn completed(named: &NamedMember, failing: &[FailingMember<'_>], now: Timestamp) -> Vec<NamedMember> {
    if named.failures > 0 || named.recovered_at.is_some() {
        return vec![named.clone()];
    }

    let mut found = Vec::from_iter(failing.iter().filter(|failing| match &named.member {
        Some(id) => failing.member.failures > 0 && failing.member.id == *id && failing.is(named),
        None => failing.is(named),
    }));
    found.retain(|failing| failing.has_cause_of(named));
    // Releases before 0.5.0 added a suffix to the id in some subjects. Such a subject may be a member now.
    if let (true, None, Some(id)) = (found.is_empty(), &named.member, subject_id(&named.subject)) {
        let is_other_suffix = |member: &str| {
            member != named.subject && member.strip_prefix(&id.to_string()).is_some_and(|suffix| !suffix.is_empty())
        };
        let of_kind = failing.iter().filter(|failing| failing.kind == named.kind);
        let of_id = of_kind.filter(|failing| subject_id(failing.subject) == Some(id));
        found.extend(of_id.filter(|failing| !is_other_suffix(&failing.member.id)));
    }

    if found.is_empty() || found.iter().any(|failing| failing.is_whole_problem() && failing.is(named)) {
        return vec![named.clone()];
    }
    found.iter().map(|failing| failing.named(now)).collect()
}
