//! Withholds the members whose failure is an effect of another problem.
//!
//! A problem explains an effect only for the members that its page has named, or is about to. A problem of the whole
//! installation, a machine or a storage also explains the subjects that depend on it.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::problem::page::Page;
use surehook_core::model::alerts::problem::scopes::Scopes;
use surehook_core::model::alerts::problem::{Cause, Kind};

use super::Facts;
use super::failing::{FailingMember, are_stages};

/// A member still explains its effects for this long after it has recovered, which lets a backlog drain.
const RECOVERY: SignedDuration = SignedDuration::from_mins(1);

pub(super) struct Explanations<'a> {
    members: HashSet<(Kind, &'a str)>,
    subjects: HashSet<(Kind, &'a str)>,
    /// The problems that explain whatever depends on their subject.
    wide: Vec<(Kind, &'a str)>,
    scopes: &'a Scopes,
}

impl<'a> Explanations<'a> {
    pub(super) fn new(pages: &'a [Page], failing: &'a [FailingMember<'a>], facts: Facts<'a>) -> Self {
        let scopes = facts.scopes;
        let mut this = Self { members: HashSet::new(), subjects: HashSet::new(), wide: Vec::new(), scopes };
        let is_current = |end: Option<Timestamp>| end.is_none_or(|at| facts.now < at + RECOVERY);
        let pages = pages.iter().filter(|page| is_current(page.message.alert.resolved_at));
        for named in pages.flat_map(|page| &page.named).filter(|named| is_current(named.recovered_at)) {
            this.add(named.kind, &named.subject, named.id());
        }
        for failing in failing.iter().filter(|failing| !failing.is_muted && !failing.member.is_tentative) {
            this.add(failing.kind, failing.subject, &failing.member.id);
        }
        this
    }

    pub(super) fn explain(&self, failing: &FailingMember<'_>) -> bool {
        let effect = failing.kind;
        let subject = failing.subject;
        let id = failing.member.id.as_str();
        let mut causes = effect.explained_by().iter().copied().filter(|cause| !are_stages(*cause, effect));
        causes.any(|cause| {
            // Freeing space does not repair this.
            if cause == Kind::DiskFull && failing.member.cause == Cause::ReadOnly {
                return false;
            }
            let is_cause =
                |(kind, other): &(Kind, &str)| *kind == cause && self.scopes.depends_on(effect, subject, other);
            self.members.contains(&(cause, id))
                || self.members.contains(&(cause, subject))
                || (id == subject && self.subjects.contains(&(cause, subject)))
                || self.wide.iter().any(is_cause)
        })
    }

    fn add(&mut self, kind: Kind, subject: &'a str, member: &'a str) {
        self.members.insert((kind, member));
        self.subjects.insert((kind, subject));
        // A problem that lists its members affects only those.
        if kind.covers_other_subjects() && member == subject {
            self.wide.push((kind, subject));
        }
    }
}
