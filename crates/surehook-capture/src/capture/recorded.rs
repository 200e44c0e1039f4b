//! Combines the updates that a ref and its reflog show with those that hooks recorded. Pure.
//!
//! The reflog is authoritative as far as it reaches. Records fill the gap before it: tags have no reflog, and Git
//! deletes a reflog with its ref. Only a record of a committed update adds an event.
//!
//! Records are read before and after the refs. Updates that only the second read contains wait for the next round, so
//! that they cannot overtake an earlier push to a ref that had already been read.

use gix::ObjectId;
use surehook_git::hooks::records::Attempt;

use super::markers::is_marked;
use super::order::{NANOS_PER_SECOND, Step};
use super::reflog::Position;
use super::transitions::{Cursor, Evidence, Transition};

/// The uncaptured attempts to update one ref, oldest first.
pub(super) struct Pending {
    /// Those of the first read, as it found them.
    attempts: Vec<Attempt>,
    is_changing: bool,
    /// A deletion finished between the reads, so the reflog may be that of a later ref of the same name.
    is_just_deleted: bool,
}

/// The state of a ref in which the comparison with its cursor found no update.
#[derive(Clone, Copy)]
pub(super) struct Unmoved {
    pub(super) has_reflog: bool,
    /// A later read found the value of its cursor too.
    pub(super) is_confirmed: bool,
}

impl Pending {
    /// Takes the attempts from both reads, and the time of the last captured one.
    pub(super) fn new(first: &[Attempt], second: &[Attempt], captured_ns: i64) -> Self {
        let find = |attempts: &[Attempt], time_ns: i64| {
            attempts.binary_search_by_key(&time_ns, |attempt| attempt.time_ns).ok().map(|at| attempts[at].is_committed)
        };
        let later = second.iter().filter(|attempt| attempt.time_ns > captured_ns);
        let remaining = |attempt: &&Attempt| attempt.time_ns > captured_ns && find(second, attempt.time_ns).is_some();
        Self {
            attempts: first.iter().filter(remaining).copied().collect(),
            is_changing: later.clone().any(|attempt| find(first, attempt.time_ns).is_none()),
            is_just_deleted: later
                .filter(|attempt| attempt.after.is_null() && attempt.is_committed)
                .any(|attempt| find(first, attempt.time_ns) != Some(true)),
        }
    }

    /// Whether the records can add updates to a ref that matches its cursor.
    pub(super) fn has_commits(&self) -> bool {
        self.attempts.iter().any(|attempt| attempt.is_committed)
    }

    /// The updates of a ref that matches its cursor, such as one that was created and deleted.
    pub(super) fn of_unmoved(&self, cursor: &Cursor, Unmoved { has_reflog, is_confirmed }: Unmoved) -> Vec<Step> {
        let is_current = is_confirmed && !self.is_changing && !self.is_just_deleted;
        match (has_reflog && !self.is_just_deleted, is_current) {
            (true, true) => {
                let repeated = &self.attempts[..self.after_identical_reflog(cursor)];
                fill(cursor, repeated, Some(unexplained(cursor, cursor.value)))
            }
            (true, false) => fill(cursor, &self.attempts[..self.after_last_deletion()], None),
            (false, _) => fill(cursor, &self.attempts, is_current.then(|| unexplained(cursor, cursor.value))),
        }
    }

    /// The updates of a ref for which the comparison found `chain`, and whether some are left for the next round.
    pub(super) fn of_moved(&self, cursor: &Cursor, mut chain: Vec<Transition>) -> (Vec<Step>, bool) {
        let gap = chain.first().is_some_and(|first| first.evidence != Evidence::Exact).then(|| chain.remove(0));
        if self.is_just_deleted || (self.is_changing && chain.is_empty()) {
            return (fill(cursor, &self.attempts, None), true);
        }

        // Split the records into those from before the reflog's first update, and those that the reflog also shows.
        let logged_from = match chain.first() {
            None => self.attempts.len(),
            Some(first) if first.before.is_null() => self.after_last_deletion(),
            Some(_) if gap.is_none() => self.after_identical_reflog(cursor),
            Some(first) => self.attempts.iter().position(|attempt| attempt.after == first.after).unwrap_or(0),
        };
        let (unlogged, mut logged) = self.attempts.split_at(logged_from);

        // The earlier records fill the gap. The later ones only add their times to the reflog's updates.
        let mut steps = fill(cursor, unlogged, gap.or_else(|| Some(unexplained(cursor, cursor.value))));
        let mut recorded = steps.len();
        for transition in chain {
            let at = logged.iter().position(|attempt| attempt.after == transition.after);
            steps.push(Step::new(transition, at.map(|at| logged[at])));
            if let Some(at) = at {
                logged = &logged[at + 1..];
                recorded = steps.len();
            }
        }

        // While a push is changing the ref, the updates that have no record yet wait for the next round.
        let is_deferred = self.is_changing && recorded < steps.len();
        if is_deferred {
            steps.truncate(recorded);
        }
        (steps, is_deferred)
    }

    /// The number of attempts that deleted the ref and brought it back to `cursor`, although its reflog seems to continue
    /// from there. Pushes that repeat within a second write identical lines.
    fn after_identical_reflog(&self, cursor: &Cursor) -> usize {
        let from = self.after_last_deletion();
        let later = &self.attempts[from..];
        let is_creation = |attempt: &Attempt| attempt.is_prepared && attempt.before.is_some_and(|id| id.is_null());
        if from == 0 || !later.iter().any(is_creation) {
            return 0;
        }
        later
            .iter()
            .position(|attempt| attempt.is_prepared && attempt.after == cursor.value)
            .map_or(0, |at| from + at + 1)
    }

    fn after_last_deletion(&self) -> usize {
        self.attempts.iter().rposition(|attempt| attempt.is_committed && attempt.after.is_null()).map_or(0, |at| at + 1)
    }
}

/// The committed updates among `attempts`. If `gap` is given, they continue to its end.
fn fill(cursor: &Cursor, attempts: &[Attempt], gap: Option<Transition>) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let value_after = |steps: &[Step]| steps.last().map_or(cursor.value, |step| step.transition.after);
    let mut was_packed = false;
    let mut unused = attempts;

    for (at, attempt) in attempts.iter().enumerate().filter(|(_, attempt)| attempt.is_committed) {
        let value = value_after(&steps);
        // Git reports packing a ref as setting it to its own value, and then deleting it.
        let is_pruning = was_packed && attempt.after.is_null() && !attempt.is_push;
        was_packed = attempt.after == value && attempt.before.is_none();
        if attempt.after == value || is_pruning {
            continue;
        }

        // Receivers never saw the ref return to its value in a copy.
        let before = attempt.before.filter(|_| !(steps.is_empty() && is_marked(cursor))).unwrap_or(value);
        let seconds = Some(attempt.time_ns / NANOS_PER_SECOND);
        // A transaction that only verifies a ref is reported like its deletion.
        let was_verified =
            value.is_null() && steps.pop_if(|step| step.transition.before == before && !before.is_null()).is_some();
        if before != value && !was_verified {
            let evidence = Evidence::Reconstructed;
            steps.push(Step::new(Transition { before: value, evidence, ..unexplained(cursor, before) }, None));
        }

        if before != attempt.after {
            let update =
                Transition { before, evidence: Evidence::Exact, seconds, ..unexplained(cursor, attempt.after) };
            steps.push(Step::new(update, Some(*attempt)));
        }
        unused = &attempts[at + 1..];
    }

    // The last step must end where the gap does.
    let Some(gap) = gap else { return steps };
    let last = unused.iter().rfind(|attempt| attempt.after == gap.after).copied();
    if last.is_none() && !gap.after.is_null() {
        // Git reports a deletion from packed-refs while the loose ref still exists.
        steps.pop_if(|step| step.transition.after.is_null());
    }

    let before = value_after(&steps);
    if before != gap.after {
        steps.push(Step::new(Transition { before, ..gap }, last));
    } else if let Some(step) = steps.last_mut() {
        step.transition.place = gap.place;
    }
    steps
}

/// An update from `cursor` to `after` that leaves the position in the reflog as it is.
fn unexplained(cursor: &Cursor, after: ObjectId) -> Transition {
    let place = cursor.place.filter(|_| !is_marked(cursor)).unwrap_or(Position::START);
    Transition { before: cursor.value, after, evidence: Evidence::Unexplained, place, seconds: None, identity: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(byte: u8) -> ObjectId {
        ObjectId::from_bytes_or_panic(&[byte; 20])
    }

    /// Each is the old value if it was specified, the new value, and whether it was committed.
    fn attempts(all: &[(Option<u8>, u8, bool)]) -> Vec<Attempt> {
        let attempt = |(&(before, after, is_committed), time_ns): (&(Option<u8>, u8, bool), i64)| Attempt {
            before: before.map(id),
            after: id(after),
            time_ns,
            started_ns: time_ns,
            is_prepared: true,
            is_committed,
            is_push: false,
            is_direct: true,
            process: 0,
        };
        all.iter().zip(1..).map(attempt).collect()
    }

    fn values(steps: Vec<Step>) -> Vec<u8> {
        steps.iter().map(|step| step.transition.after.as_slice()[0]).collect()
    }

    #[test]
    fn only_committed_and_uncaptured_records_add_updates() {
        let cycle = attempts(&[(None, 1, true), (Some(1), 2, false), (Some(1), 3, true), (None, 0, true)]);
        let packing = attempts(&[(None, 1, true), (Some(1), 0, true)]);
        for (case, value, records, captured_ns, expected) in [
            ("created and deleted", 0, &cycle[..], 0, &[1, 3, 0][..]),
            ("already captured", 0, &cycle[..], 4, &[][..]),
            ("deleted without a record", 0, &cycle[..2], 0, &[1, 0][..]),
            ("packed", 1, &packing[..], 0, &[][..]),
            ("half deleted", 3, &cycle[..], 3, &[][..]),
        ] {
            let cursor = Cursor { value: id(value), ..Cursor::new(gix::hash::Kind::Sha1) };
            let state = Unmoved { has_reflog: false, is_confirmed: true };
            assert_eq!(
                values(Pending::new(records, records, captured_ns).of_unmoved(&cursor, state)),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn an_update_during_the_read_waits_for_the_next_round() {
        let records = attempts(&[(None, 1, true), (Some(1), 2, true)]);
        let cursor = Cursor::new(gix::hash::Kind::Sha1);
        let (steps, is_deferred) =
            Pending::new(&records[..1], &records, 0).of_moved(&cursor, vec![unexplained(&cursor, id(2))]);
        assert_eq!((values(steps), is_deferred), (vec![1], true));
    }
}
