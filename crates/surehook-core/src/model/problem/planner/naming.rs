//! Keeps the members of open pages current, and finds the page that has named a trouble.

use std::collections::{HashMap, HashSet};

use jiff::{SignedDuration, Timestamp};

use super::trouble::Trouble;
use crate::model::problem::page::{NamedMember, Page};
use crate::model::problem::{Cause, Kind, subject_id};

/// A page about a repository also stands for its failure at another endpoint of the host, if that follows this soon.
const OTHER_SUBJECT_WINDOW: SignedDuration = SignedDuration::from_hours(1);

/// The position of a page, and of a member in it.
type Position = (usize, usize);

/// Pages, with an index of the members of the open ones.
pub(super) struct NamedPages {
    pages: Vec<Page>,
    /// An entry for all members of a problem is found under the subject.
    by_member: HashMap<String, Vec<Position>>,
    by_subject: HashMap<String, Vec<Position>>,
    now: Timestamp,
}

impl NamedPages {
    pub(super) fn new(pages: Vec<Page>, now: Timestamp) -> Self {
        let mut this = Self { pages: Vec::new(), by_member: HashMap::new(), by_subject: HashMap::new(), now };
        for page in pages {
            this.push(page);
        }
        this
    }

    pub(super) fn all(&self) -> &[Page] {
        &self.pages
    }

    pub(super) fn into_pages(self) -> Vec<Page> {
        self.pages
    }

    pub(super) fn push(&mut self, mut page: Page) {
        let members = if page.is_open() { std::mem::take(&mut page.named) } else { Vec::new() };
        self.pages.push(page);
        for named in members {
            self.add(self.pages.len() - 1, named);
        }
    }

    /// Returns whether an open page has named the trouble. That page then stays open for as long as the trouble lasts.
    pub(super) fn join(&mut self, trouble: &Trouble<'_>) -> bool {
        let of_subject = if trouble.open.is_described { &self.by_member } else { &self.by_subject };
        let candidates = self.by_member.get(trouble.member_id()).into_iter().chain(of_subject.get(trouble.subject()));
        let candidates = candidates.flatten().map(|(page, member)| (*page, &self.pages[*page].named[*member]));
        let covering = Vec::from_iter(candidates.filter(|(page, named)| self.covers(*page, named, trouble)));
        if covering.iter().any(|(_, named)| trouble.is(named)) {
            return true;
        }
        let Some(&(page, named)) = covering.last() else { return false };
        let joined = NamedMember { cause: trouble.cause.or(named.cause), ..trouble.named(named.named_at) };
        self.add(page, joined);
        true
    }

    fn add(&mut self, page: usize, named: NamedMember) {
        let position = (page, self.pages[page].named.len());
        let member = named.member.as_ref().unwrap_or(&named.subject);
        self.by_member.entry(member.clone()).or_default().push(position);
        self.by_subject.entry(named.subject.clone()).or_default().push(position);
        self.pages[page].named.push(named);
    }

    fn covers(&self, page: usize, named: &NamedMember, trouble: &Trouble<'_>) -> bool {
        let is_same_kind = named.kind == trouble.kind();
        if !is_same_kind && !are_stages(named.kind, trouble.kind()) {
            return false;
        }
        let is_same_subject = named.subject == trouble.subject();
        let Some(member) = named.member.as_ref().filter(|_| trouble.open.is_described) else {
            return is_same_subject;
        };
        let is_same_member = member == trouble.member_id();
        let is_named = if is_same_subject {
            // An open circuit names the whole endpoint.
            is_same_member || (!is_same_kind && *member == named.subject)
        } else {
            is_same_member
                && self.pages[page].scope == trouble.scope
                && self.now.duration_since(named.named_at) <= OTHER_SUBJECT_WINDOW
        };
        let is_same_cause = match (named.cause, trouble.cause) {
            (earlier, Cause::Unspecified) => is_same_member || earlier.class() == Cause::Unreachable,
            (Cause::Unspecified, _) => false,
            (earlier, cause) => !earlier.differs_from(cause),
        };
        is_named && is_same_cause && !trouble.has_worked_since(named.named_at)
    }
}

/// Whether two kinds are stages of one failure, such as a failing delivery and its dead letter.
pub(super) fn are_stages(one: Kind, other: Kind) -> bool {
    one.explained_by().contains(&other) && other.explained_by().contains(&one)
}

/// Replaces each entry for all members of a problem with those members, once they are known.
pub(super) fn adopt_members(pages: &mut [Page], troubles: &[Trouble<'_>], now: Timestamp) {
    for page in pages.iter_mut().filter(|page| page.is_open()) {
        for named in std::mem::take(&mut page.named) {
            // The database's clock can be set back.
            let named = NamedMember { named_at: named.named_at.min(now), ..named };
            let adopted = if named.member.is_none() { successors(&named, troubles, now) } else { Vec::new() };
            if adopted.is_empty() {
                page.named.push(named);
            }
            page.named.extend(adopted);
        }
    }
}

/// Empty while the members of the problem are unknown.
fn successors(named: &NamedMember, troubles: &[Trouble<'_>], now: Timestamp) -> Vec<NamedMember> {
    let of_kind = || troubles.iter().filter(|trouble| trouble.kind() == named.kind);
    let mut found = Vec::from_iter(of_kind().filter(|trouble| trouble.subject() == named.subject));
    if found.iter().any(|trouble| !trouble.open.is_described) {
        return Vec::new();
    }
    // Earlier releases added a suffix to the id in some subjects. Such a subject may be a member now.
    if let (true, Some(id)) = (found.is_empty(), subject_id(&named.subject)) {
        let is_other_suffix = |member: &str| {
            member != named.subject && member.strip_prefix(&id.to_string()).is_some_and(|suffix| !suffix.is_empty())
        };
        let of_id = of_kind().filter(|trouble| subject_id(trouble.subject()) == Some(id));
        found.extend(of_id.filter(|trouble| !is_other_suffix(trouble.member_id())));
    }
    found.iter().map(|trouble| trouble.named(now)).collect()
}

/// Removes the members that are no longer in trouble, and resolves the pages that have none left.
///
/// A member stays if only its cause has changed, so that a cause that comes and goes is sent once.
pub(super) fn drop_recovered(pages: &mut [Page], troubles: &[Trouble<'_>], now: Timestamp) {
    let mut current: HashSet<(Kind, &str, Option<&str>)> = HashSet::new();
    let mut incomplete: HashSet<(Kind, &str)> = HashSet::new();
    for trouble in troubles {
        current.insert((trouble.kind(), trouble.subject(), Some(trouble.member_id())));
        current.insert((trouble.kind(), trouble.subject(), None));
        if trouble.is_unlisted() || !trouble.open.is_described {
            incomplete.insert((trouble.kind(), trouble.subject()));
        }
    }
    let is_in_trouble = |named: &NamedMember| {
        current.contains(&(named.kind, named.subject.as_str(), named.member.as_deref()))
            || incomplete.contains(&(named.kind, named.subject.as_str()))
    };
    for page in pages.iter_mut().filter(|page| page.is_open()) {
        let remaining = Vec::from_iter(page.named.iter().filter(|named| is_in_trouble(named)).cloned());
        if remaining.is_empty() {
            page.message.alert.resolved_at = Some(now.max(page.opened_at()));
        } else {
            page.named = remaining;
        }
    }
}
