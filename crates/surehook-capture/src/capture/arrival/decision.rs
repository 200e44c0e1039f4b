//! Decides which refs of a repository that is new to a watch were pushed. Pure.
//!
//! Only a hook record or a reflog line proves a push. A file time can prove the opposite: that a ref is older than the
//! watch, or than the repository's arrival. Refs with neither are sent only if they have the shape of a first push.
//! [`surehook_core::model::repositories::unproven`] compares this with the other places that decide whether a ref
//! was pushed.

use gix::ObjectId;
use surehook_core::model::repositories::unproven::UNPROVEN_REFS_MAX;
use surehook_git::hooks::records::Attempt;

use crate::capture::order::NANOS_PER_SECOND;
use crate::capture::reflog::Position;

/// The value and reflog position of a ref before its updates, if it existed.
type Base = Option<(ObjectId, Position)>;

/// What becomes of a ref.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::capture) enum ArrivalVerdict {
    Inherited,
    Hold,
    SendFrom(Base),
}

/// How and when a repository entered a watch. Times are Unix times.
pub(super) struct RepositoryFacts {
    pub(super) watched_ns: i64,
    /// When its directory was created or moved here, whichever is later.
    pub(super) placed_ns: Option<i64>,
    /// When HEAD was written.
    pub(super) head_ns: Option<i64>,
    /// When packed-refs was written.
    pub(super) packed_ns: Option<i64>,
    pub(super) has_origin: bool,
    /// A fetch or a copy wrote its loose refs.
    pub(super) has_foreign_refs: bool,
}

/// The traces that one ref has left in the repository's files.
#[derive(Clone)]
pub(super) struct RefFacts {
    pub(super) value: ObjectId,
    /// When its own file was written, if it has one.
    pub(super) loose_ns: Option<i64>,
    /// Its value in packed-refs.
    pub(super) packed: Option<ObjectId>,
    /// Oldest first. It can be left empty unless [`RepositoryFacts::needs_reflog`].
    pub(super) reflog: Vec<ReflogFact>,
    pub(super) attempts: Vec<Attempt>,
}

/// One line of a reflog.
#[derive(Clone)]
pub(super) struct ReflogFact {
    pub(super) before: ObjectId,
    pub(super) seconds: i64,
    pub(super) end: Position,
    /// `git receive-pack` wrote it.
    pub(super) is_push: bool,
}

/// What the facts show about one ref, regardless of the others.
enum Finding {
    /// It is older than the watch, or was cloned.
    Inherited,
    /// It came with the repository, from a place where it may or may not have had its webhooks.
    Brought,
    Pushed(Base),
    /// It was written here, as a push would write it.
    Loose(Base),
    /// It is only in packed-refs, as after a clone or a gc.
    Packed,
}

impl RepositoryFacts {
    /// One verdict for each ref.
    pub(super) fn judge(&self, refs: impl IntoIterator<Item = RefFacts>) -> Vec<ArrivalVerdict> {
        let findings: Vec<Finding> = refs.into_iter().map(|facts| self.examine(&facts)).collect();
        let count = |wanted: fn(&Finding) -> bool| findings.iter().filter(|finding| wanted(finding)).count();

        // A few refs without evidence are sent, because a first push can precede the hooks.
        let is_few =
            !self.has_foreign_refs && count(|finding| matches!(finding, Finding::Loose(_))) <= UNPROVEN_REFS_MAX;
        let was_created_elsewhere = self.head_ns.is_some_and(|head_ns| head_ns < self.arrived_ns());
        // All of its history was pushed here. Several packed refs are more likely a migration than a push and a gc.
        let is_new = is_few
            && !(self.is_clone() || self.has_origin || was_created_elsewhere)
            && count(|finding| matches!(finding, Finding::Inherited | Finding::Brought)) == 0
            && count(|finding| matches!(finding, Finding::Packed)) <= 1;

        let send =
            |base: Base| ArrivalVerdict::SendFrom(base.filter(|(_, position)| !is_new || *position != Position::START));
        let verdicts = findings.iter().map(|finding| match finding {
            Finding::Inherited => ArrivalVerdict::Inherited,
            Finding::Pushed(base) => send(*base),
            Finding::Loose(base) if is_few => send(*base),
            Finding::Packed if is_new => send(None),
            Finding::Brought | Finding::Loose(_) | Finding::Packed => ArrivalVerdict::Hold,
        });
        verdicts.collect()
    }

    /// Whether a record belongs to a push since the arrival.
    pub(super) fn is_own_push(&self, attempt: &Attempt) -> bool {
        attempt.is_push && attempt.time_ns >= self.arrived_ns()
    }

    /// Whether the verdict for a ref can depend on its reflog. A large migration is judged without opening any.
    pub(super) fn needs_reflog(&self, loose_ns: Option<i64>) -> bool {
        self.examine_file_time(loose_ns).is_none()
    }

    fn arrived_ns(&self) -> i64 {
        self.placed_ns.unwrap_or(0).max(self.watched_ns)
    }

    /// Whether packed-refs is still the one that a clone wrote, just before HEAD.
    fn is_clone(&self) -> bool {
        self.packed_ns.is_some() && self.packed_ns <= self.head_ns
    }

    fn examine_file_time(&self, loose_ns: Option<i64>) -> Option<Finding> {
        let written_ns = loose_ns.or(self.packed_ns).unwrap_or(i64::MAX);
        if written_ns < self.watched_ns || (loose_ns.is_none() && self.is_clone() && self.has_origin) {
            return Some(Finding::Inherited);
        }
        (written_ns < self.arrived_ns()).then_some(Finding::Brought)
    }

    fn examine(&self, facts: &RefFacts) -> Finding {
        if let Some(finding) = self.examine_file_time(facts.loose_ns) {
            return finding;
        }

        let log = &facts.reflog;
        let base = |value: ObjectId, position: Position| (!value.is_null()).then_some((value, position));
        let base_of_line =
            |at: usize| base(log[at].before, at.checked_sub(1).map_or(Position::START, |at| log[at].end));
        let old_lines = log.iter().take_while(|line| line.seconds < self.arrived_ns() / NANOS_PER_SECOND).count();
        let end = log.last().map_or(Position::START, |line| line.end);

        let succeeded = |attempt: &&Attempt| attempt.is_committed || attempt.after == facts.value;
        let recorded_push = facts.attempts.iter().filter(succeeded).find(|attempt| self.is_own_push(attempt));

        // A push in the reflog or in a hook record is proof. Otherwise only the ref's file and the reflog's age remain.
        if let Some(at) = (old_lines..log.len()).find(|at| log[*at].is_push) {
            Finding::Pushed(base_of_line(at))
        } else if let Some(attempt) = recorded_push {
            Finding::Pushed(attempt.before.and_then(|before| base(before, end)))
        } else if facts.loose_ns.is_none() {
            Finding::Packed
        } else if old_lines < log.len() {
            Finding::Loose(base_of_line(old_lines))
        } else if log.is_empty() {
            Finding::Loose(facts.packed.and_then(|packed| base(packed, end)))
        } else {
            Finding::Brought
        }
    }
}
