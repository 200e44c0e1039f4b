//! Withholds the troubles that are effects of another problem.
//!
//! A problem explains an effect only for the members that its page has named, or is about to. A problem of the whole
//! installation, a machine or a storage also explains the subjects that depend on it.

use std::collections::HashSet;

use jiff::SignedDuration;

use super::Facts;
use super::naming::are_stages;
use super::trouble::Trouble;
use crate::model::problem::page::Page;
use crate::model::problem::scopes::Scopes;
use crate::model::problem::{Kind, subject_id};

/// A page still explains its effects for this long after it has resolved, which lets a backlog drain.
const RECOVERY: SignedDuration = SignedDuration::from_mins(1);

pub(super) struct Explanations<'a> {
    members: HashSet<(Kind, &'a str)>,
    subjects: HashSet<(Kind, &'a str)>,
    /// The problems that explain whatever depends on their subject.
    wide: HashSet<(Kind, &'a str)>,
    scopes: &'a Scopes,
}

impl<'a> Explanations<'a> {
    pub(super) fn new(pages: &'a [Page], troubles: &'a [Trouble<'a>], facts: Facts<'a>) -> Self {
        let mut this =
            Self { members: HashSet::new(), subjects: HashSet::new(), wide: HashSet::new(), scopes: facts.scopes };
        let is_current = |page: &&Page| page.message.alert.resolved_at.is_none_or(|at| facts.now < at + RECOVERY);
        for named in pages.iter().filter(is_current).flat_map(|page| &page.named) {
            this.add(named.kind, &named.subject, named.member.as_ref().unwrap_or(&named.subject));
        }
        for trouble in troubles.iter().filter(|trouble| trouble.can_be_named() && !trouble.is_tentative) {
            this.add(trouble.kind(), trouble.subject(), trouble.member_id());
        }
        this
    }

    pub(super) fn explain(&self, trouble: &Trouble<'a>) -> bool {
        let effect = trouble.kind();
        let subject = trouble.subject();
        let mut causes = effect.explained_by().iter().copied().filter(|cause| !are_stages(*cause, effect));
        causes.any(|cause| {
            self.members.contains(&(cause, trouble.member_id()))
                || self.members.contains(&(cause, subject))
                || (trouble.member_id() == subject && self.subjects.contains(&(cause, subject)))
                || self
                    .wide
                    .iter()
                    .any(|(kind, other)| *kind == cause && self.scopes.depends_on(effect, subject, other))
        })
    }

    fn add(&mut self, kind: Kind, subject: &'a str, member: &'a str) {
        self.members.insert((kind, member));
        self.subjects.insert((kind, subject));
        // A problem that lists particular repositories affects only those.
        let is_particular = member != subject && subject_id(member).is_some();
        if kind.covers_other_subjects() && !is_particular {
            self.wide.insert((kind, subject));
        }
    }
}
