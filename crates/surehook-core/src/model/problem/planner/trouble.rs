//! A trouble is one member of one problem, with one cause.

use jiff::Timestamp;

use super::{Facts, OpenProblem};
use crate::model::problem::page::NamedMember;
use crate::model::problem::{Cause, Kind, Member};

pub(super) struct Trouble<'a> {
    pub(super) open: &'a OpenProblem,
    /// `None` if the subject is the only member.
    pub(super) member: Option<&'a Member>,
    pub(super) cause: Cause,
    pub(super) scope: String,
    pub(super) is_tentative: bool,
    is_muted: bool,
}

/// The troubles of all problems that can alert.
pub(super) fn list(facts: Facts<'_>) -> Vec<Trouble<'_>> {
    let mut troubles = Vec::new();
    for open in facts.problems.iter().filter(|open| open.problem.kind.severity().is_some()) {
        let problem = &open.problem;
        let scope = facts.scopes.scope(problem.kind, &problem.subject);
        let is_muted = facts.mute.iter().any(|kind| kind == problem.kind.name());
        let mut members = Vec::from_iter(problem.members.iter().map(Some));
        if members.is_empty() {
            members.push(None);
        }
        troubles.extend(members.into_iter().map(|member| Trouble {
            open,
            member,
            cause: member.map_or(problem.cause, |member| member.cause.or(problem.cause)),
            scope: scope.clone(),
            is_tentative: problem.is_tentative || member.is_some_and(|member| member.is_tentative),
            is_muted,
        }));
    }
    troubles
}

impl<'a> Trouble<'a> {
    pub(super) fn kind(&self) -> Kind {
        self.open.problem.kind
    }

    pub(super) fn subject(&self) -> &'a str {
        &self.open.problem.subject
    }

    pub(super) fn member_id(&self) -> &'a str {
        self.member.map_or(self.subject(), |member| &member.id)
    }

    pub(super) fn member_name(&self) -> &'a str {
        self.member.map_or(&self.open.problem.name, |member| &member.name)
    }

    /// See [`Member::unlisted`].
    pub(super) fn is_unlisted(&self) -> bool {
        self.member.is_some_and(|member| member.is_tentative && member.name.is_empty() && member.id == self.subject())
    }

    pub(super) fn can_be_named(&self) -> bool {
        !self.is_muted && !self.is_unlisted()
    }

    pub(super) fn failed_at(&self) -> Timestamp {
        self.member.and_then(|member| member.failed_at).unwrap_or(self.open.opened_at)
    }

    /// Whether the member has worked after this time, and has then failed again.
    pub(super) fn has_worked_since(&self, time: Timestamp) -> bool {
        self.member.is_some_and(|member| member.worked_at > Some(time) && member.failed_at >= member.worked_at)
    }

    pub(super) fn named(&self, named_at: Timestamp) -> NamedMember {
        NamedMember {
            member: self.open.is_described.then(|| self.member_id().to_owned()),
            cause: self.cause,
            ..NamedMember::all_of(self.kind(), self.subject(), named_at)
        }
    }

    /// Whether `named` is this member of this problem, with any cause.
    pub(super) fn is(&self, named: &NamedMember) -> bool {
        named.kind == self.kind()
            && named.subject == self.subject()
            && named.member.as_ref().is_none_or(|member| member == self.member_id())
    }
}
