//! One member of one problem, and how it compares with a member that a page has named.

use jiff::Timestamp;
use surehook_core::model::alerts::problem::page::{NamedMember, ReportedLetters};
use surehook_core::model::alerts::problem::scopes::{Scopes, is_outbound_fault};
use surehook_core::model::alerts::problem::{Cause, Kind, Listing, Member, OpenProblem};

use super::Facts;

pub(super) struct FailingMember<'a> {
    pub(super) open: &'a OpenProblem,
    pub(super) kind: Kind,
    pub(super) subject: &'a str,
    /// Completed with the cause and the certainty of its problem.
    pub(super) member: Member,
    pub(super) scope: String,
    pub(super) is_muted: bool,
    scopes: &'a Scopes,
}

/// The members of all problems that can alert.
pub(super) fn list(facts: Facts<'_>) -> Vec<FailingMember<'_>> {
    let mut failing = Vec::new();
    for open in facts.problems.iter().filter(|open| open.problem.kind.severity().is_some()) {
        let kind = open.problem.kind;
        let subject = open.problem.subject.as_str();
        let scope = facts.scopes.scope(kind, subject);
        let is_muted = facts.mute.iter().any(|muted| muted == kind.name());
        for member in open.problem.completed_members() {
            let scope = if is_outbound_fault(kind, member.cause) {
                format!("outbound {}", member.cause)
            } else {
                scope.clone()
            };
            failing.push(FailingMember { open, kind, subject, member, scope, is_muted, scopes: facts.scopes });
        }
    }
    failing
}

/// Whether two kinds are stages of one failure, such as a failing delivery and its dead letter.
pub(super) fn are_stages(one: Kind, other: Kind) -> bool {
    one.explained_by().contains(&other) && other.explained_by().contains(&one)
}

impl FailingMember<'_> {
    /// Whether it stands for all members of its problem, because they are unknown.
    pub(super) fn is_whole_problem(&self) -> bool {
        self.open.problem.listing == Listing::Unknown
    }

    pub(super) fn failed_at(&self) -> Timestamp {
        self.member.failed_at.unwrap_or(self.open.opened_at)
    }

    /// Whether the member has worked after this time, and has then failed again.
    pub(super) fn has_worked_since(&self, time: Timestamp) -> bool {
        self.member.worked_at > Some(time) && self.member.failed_at >= self.member.worked_at
    }

    pub(super) fn named(&self, named_at: Timestamp) -> NamedMember {
        NamedMember {
            member: (!self.is_whole_problem()).then(|| self.member.id.clone()),
            cause: self.member.cause,
            refs: self.member.refs,
            failures: self.member.failures,
            dead_letters: if self.kind == Kind::DeadLetters { vec![self.letters(named_at)] } else { Vec::new() },
            ..NamedMember::all_of(self.kind, self.subject, named_at)
        }
    }

    /// The record of a message that reports the dead letters of this member.
    pub(super) fn letters(&self, reported_at: Timestamp) -> ReportedLetters {
        let Member { id, cause, refs, failures, dead_at, .. } = &self.member;
        let key = serde_json::json!([self.subject, id, cause.to_string(), refs]).to_string();
        ReportedLetters { key, count: *failures, dead_at: *dead_at, reported_at }
    }

    pub(super) fn has_kind_or_stage(&self, kind: Kind) -> bool {
        kind == self.kind || are_stages(kind, self.kind)
    }

    /// Whether `named` is this member, in any stage and with any cause.
    pub(super) fn is(&self, named: &NamedMember) -> bool {
        let is_same_member = match &named.member {
            Some(id) if *id == self.member.id => self.has_refs_of(named),
            // An open circuit names the whole endpoint.
            Some(id) => self.is_whole_problem() || (named.kind != self.kind && id == self.subject),
            None => true,
        };
        is_same_member && named.subject == self.subject && self.has_kind_or_stage(named.kind)
    }

    /// Whether `named` has the same host. The scope of an outbound fault does not show that.
    pub(super) fn has_host_of(&self, named: &NamedMember) -> bool {
        self.scopes.scope(self.kind, self.subject) == self.scopes.scope(self.kind, &named.subject)
    }

    pub(super) fn has_refs_of(&self, named: &NamedMember) -> bool {
        self.member.refs.zip(named.refs).is_none_or(|(own, other)| own == other)
    }

    pub(super) fn has_cause_of(&self, named: &NamedMember) -> bool {
        match (named.cause, self.member.cause) {
            _ if named.member.is_none() || self.is_whole_problem() => true,
            (earlier, Cause::Unspecified) => named.id() == self.member.id || earlier.is_unavailable(),
            (Cause::Unspecified, _) => false,
            _ if self.member.is_cause_changing && self.failed_at() <= named.named_at => true,
            (earlier, cause) => !earlier.differs_from(cause),
        }
    }
}
