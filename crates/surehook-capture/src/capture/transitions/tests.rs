//! Simulates Git, and captures between its file operations.
//!
//! An update must be exact if its line was still in the reflog at capture time. If Git discarded the line (deletion,
//! rename, gc), the gap may be bridged, but only with values that the ref really had.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::super::trim;
use super::*;
use crate::capture::order;

const KIND: gix::hash::Kind = gix::hash::Kind::Sha1;
const REFS: usize = 3;

fn value(number: u8) -> ObjectId {
    if number == 0 { KIND.null() } else { ObjectId::from_bytes_or_panic(&[number; 20]) }
}

fn hex(number: u8) -> Vec<u8> {
    value(number).to_string().into_bytes()
}

/// One file step of git, or of its surroundings.
#[derive(Clone, Debug)]
enum Step {
    /// Takes the lock and appends the line of a push; the rename is another step.
    Append { on: usize, to: u8 },
    /// As before, but only half of the line is written so far.
    AppendHalf { on: usize, to: u8 },
    /// The next operation of a running push, deletion or rename.
    Continue { on: usize },
    /// The running process is killed. Its lock is removed and its writes remain.
    Crash { on: usize },
    /// A deletion removes the log; the ref is removed by another step.
    Delete { on: usize },
    /// `branch -M`: log and value go to another ref, which is replaced.
    Rename { on: usize, to: usize },
    /// gc rewrites the log without its oldest lines.
    Trim { on: usize, keep: usize },
    /// gc rewrites the log without the lines that touch a value which nothing reaches any more.
    Thin { on: usize, out: u8 },
    /// Maintenance trims old captured lines, which must not change any event.
    Forget { on: usize },
    /// A capture.
    Capture,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let on = 0..REFS;
    let step = prop_oneof![
        6 => (on.clone(), 1..6_u8).prop_map(|(on, to)| Step::Append { on, to }),
        1 => (on.clone(), 1..6_u8).prop_map(|(on, to)| Step::AppendHalf { on, to }),
        9 => on.clone().prop_map(|on| Step::Continue { on }),
        2 => on.clone().prop_map(|on| Step::Crash { on }),
        1 => on.clone().prop_map(|on| Step::Delete { on }),
        1 => (on.clone(), on.clone()).prop_map(|(on, to)| Step::Rename { on, to }),
        1 => (on, 0..6_usize).prop_map(|(on, keep)| Step::Trim { on, keep }),
        1 => (0..REFS, 1..6_u8).prop_map(|(on, out)| Step::Thin { on, out }),
        2 => (0..REFS).prop_map(|on| Step::Forget { on }),
        5 => Just(Step::Capture),
    ];
    prop::collection::vec(step, 1..60)
}

#[derive(Clone, Debug)]
enum Work {
    Line { rest: Vec<u8> },
    Rename { to: u8, line: usize },
    RemoveRef,
}

/// A real update, with the number of its reflog line if it has one.
#[derive(Clone, Copy, Debug)]
struct Truth {
    before: ObjectId,
    after: ObjectId,
    line: Option<usize>,
}

#[derive(Default, Debug)]
struct Ref {
    value: u8,
    log: Vec<u8>,
    /// The numbers of the lines in the log, oldest first.
    lines: Vec<usize>,
    work: Option<Work>,
    pending_value: u8,
    uncaptured: Vec<Truth>,
    /// Lines up to this one may not be walked over: they came from another ref.
    taken_over: Option<usize>,
    /// The effects of gc since the last capture.
    trimmed: bool,
    thinned: bool,
}

struct Git {
    refs: Vec<Ref>,
    cursors: Vec<Cursor>,
    clock: usize,
}

impl Git {
    fn new() -> Self {
        Self { refs: (0..REFS).map(|_| Ref::default()).collect(), cursors: vec![Cursor::new(KIND); REFS], clock: 0 }
    }

    fn line(&mut self, old: u8, new: u8) -> Vec<u8> {
        self.clock += 1;
        format!("{} {} n <e@x> {} +0000\tpush\n", value(old), value(new), self.clock).into_bytes()
    }

    fn run(&mut self, step: &Step) -> Result<(), TestCaseError> {
        match *step {
            Step::Append { on, to } if self.refs[on].work.is_none() && self.refs[on].value != to => {
                let line = self.line(self.refs[on].value, to);
                let r = &mut self.refs[on];
                r.log.extend_from_slice(&line);
                r.lines.push(self.clock);
                r.work = Some(Work::Rename { to, line: self.clock });
            }
            Step::AppendHalf { on, to } if self.refs[on].work.is_none() && self.refs[on].value != to => {
                let mut line = self.line(self.refs[on].value, to);
                let rest = line.split_off(line.len() / 2);
                let r = &mut self.refs[on];
                r.log.extend_from_slice(&line);
                r.pending_value = to;
                r.work = Some(Work::Line { rest });
            }
            Step::Continue { on } => self.advance(on),
            Step::Crash { on } => match self.refs[on].work {
                // Short lines are written at once; half of one is seen, but does not stay.
                Some(Work::Line { .. }) => self.advance(on),
                _ => self.refs[on].work = None,
            },
            Step::Delete { on } if self.refs[on].work.is_none() && self.refs[on].value != 0 => {
                let r = &mut self.refs[on];
                r.log = Vec::new();
                r.lines = Vec::new();
                r.taken_over = None;
                r.work = Some(Work::RemoveRef);
            }
            Step::Rename { on, to } => self.rename(on, to),
            Step::Forget { on } if self.refs[on].work.is_none() => self.forget(on),
            Step::Trim { on, keep } if self.refs[on].work.is_none() && !self.refs[on].thinned => {
                let r = &mut self.refs[on];
                r.trimmed = true;
                let from = r.lines.len().saturating_sub(keep);
                let ends: Vec<usize> =
                    r.log.iter().enumerate().filter(|(_, b)| **b == b'\n').map(|(i, _)| i + 1).collect();
                r.log.drain(..if from == 0 { 0 } else { ends[from - 1] });
                r.lines.drain(..from);
            }
            // After both kinds of gc, captured lines cannot be identified. Without the line of a rename, neither can
            // the lines of another ref.
            Step::Thin { on, out } if self.refs[on].work.is_none() && !self.refs[on].trimmed => {
                let r = &mut self.refs[on];
                let touched = hex(out);
                let lines: Vec<&[u8]> = r.log.split_inclusive(|byte| *byte == b'\n').collect();
                let kept: Vec<bool> = lines.iter().map(|line| !line.windows(40).any(|id| id == touched)).collect();
                let of_rename = r.lines.iter().position(|line| Some(*line) == r.taken_over);
                let keeps_rename = of_rename.is_none_or(|at| kept[at]);
                if out != r.value && kept.first() == Some(&true) && kept.contains(&false) && keeps_rename {
                    r.thinned = true;
                    r.log = lines
                        .iter()
                        .zip(&kept)
                        .filter(|(_, kept)| **kept)
                        .flat_map(|(line, _)| *line)
                        .copied()
                        .collect();
                    let mut kept = kept.iter();
                    r.lines.retain(|_| kept.next() == Some(&true));
                }
            }
            Step::Capture => {
                for on in 0..REFS {
                    self.capture_and_verify(on)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn advance(&mut self, on: usize) {
        let clock = self.clock;
        let r = &mut self.refs[on];
        match r.work.take() {
            Some(Work::Line { rest }) => {
                r.log.extend_from_slice(&rest);
                r.lines.push(clock);
                r.work = Some(Work::Rename { to: r.pending_value, line: clock });
            }
            Some(Work::Rename { to, line }) => {
                r.uncaptured.push(Truth { before: value(r.value), after: value(to), line: Some(line) });
                r.value = to;
            }
            Some(Work::RemoveRef) => {
                r.uncaptured.push(Truth { before: value(r.value), after: KIND.null(), line: None });
                r.value = 0;
            }
            None => {}
        }
    }

    fn rename(&mut self, on: usize, to: usize) {
        let free = on != to && self.refs[on].work.is_none() && self.refs[to].work.is_none();
        if !free || self.refs[on].value == 0 {
            return;
        }
        let moved = self.refs[on].value;
        let line = self.line(moved, moved);
        let source = std::mem::take(&mut self.refs[on].log);
        let lines = std::mem::take(&mut self.refs[on].lines);
        self.refs[on].uncaptured.push(Truth { before: value(moved), after: KIND.null(), line: None });
        self.refs[on].value = 0;
        self.refs[on].taken_over = None;
        let target = &mut self.refs[to];
        if target.value != 0 {
            target.uncaptured.push(Truth { before: value(target.value), after: KIND.null(), line: None });
        }
        target.uncaptured.push(Truth { before: KIND.null(), after: value(moved), line: None });
        target.value = moved;
        target.log = source;
        target.lines = lines;
        target.log.extend_from_slice(&line);
        target.lines.push(self.clock);
        target.taken_over = Some(self.clock);
    }

    fn capture_and_verify(&mut self, on: usize) -> Result<(), TestCaseError> {
        let (captured, again) = self.capture(on);
        prop_assert!(again.transitions.is_empty(), "a second capture found updates: {:?}", again);
        let r = &mut self.refs[on];
        let truth = std::mem::take(&mut r.uncaptured);
        // After pruning, the line of a failed push may replace a removed one. Its value is still real.
        let thinned = std::mem::take(&mut r.thinned);
        let cursor = self.cursors[on];
        let start = truth.first().map_or(value(r.value), |step| step.before);
        let mut at = start;
        for step in &captured {
            prop_assert_eq!(step.before, at, "the chain is broken");
            at = step.after;
        }
        prop_assert_eq!(at, value(r.value), "the chain does not end at the value on disk");
        prop_assert_eq!(cursor.value, value(r.value));

        // Each captured update is real and in order, and a bridge ends at a real value.
        let mut from = 0;
        for step in &captured {
            let found = truth[from..].iter().position(|t| {
                t.after == step.after
                    && (step.evidence != Evidence::Exact || thinned || t.before == step.before && t.line.is_some())
            });
            prop_assert!(found.is_some(), "invented {step:?}; the truth is {truth:?}");
            from += found.unwrap() + 1;
        }
        // Each real update whose line remains is captured exactly.
        let log_cut = truth.iter().rposition(|t| t.line.is_none_or(|line| !r.lines.contains(&line)));
        let certain = &truth[log_cut.map_or(0, |at| at + 1)..];
        // If the captured line is gone too, only updates after the last occurrence of its value are certain.
        let deleted_since = log_cut.is_some_and(|at| truth[at].after.is_null());
        let certain = if (log_cut.is_some() && !deleted_since) || r.trimmed {
            let again = certain.iter().rposition(|t| t.after == start).map_or(0, |at| at + 1);
            &certain[again..]
        } else {
            certain
        };
        let exact: Vec<_> =
            captured.iter().filter(|s| s.evidence == Evidence::Exact).map(|s| (s.before, s.after)).collect();
        let certain: Vec<_> = certain.iter().map(|t| (t.before, t.after)).collect();
        r.trimmed = false;
        prop_assert!(thinned || exact.ends_with(&certain), "captured {captured:?}, but the log still had {certain:?}");
        if truth.is_empty() {
            prop_assert!(captured.is_empty(), "nothing happened, but captured {captured:?}");
        }
        Ok(())
    }

    fn forget(&mut self, on: usize) {
        let (Some(place), r) = (self.cursors[on].place, &mut self.refs[on]) else { return };
        let from = trim::keep_from(&r.log, trim::Removable::Before(place), i64::MAX, KIND).unwrap();
        let gone = r.log.drain(..usize::try_from(from).unwrap()).filter(|byte| *byte == b'\n').count();
        r.lines.drain(..gone);
    }

    /// Derives, advances the cursor step by step as the database would, and derives again.
    fn capture(&mut self, on: usize) -> (Vec<Transition>, Derived) {
        let r = &self.refs[on];
        let read = |cursor: &Cursor| {
            let log = Log::read(r.log.as_slice(), cursor.place, KIND).unwrap();
            derive(cursor, value(r.value), &log)
        };
        let cursor = &mut self.cursors[on];
        let derived = read(cursor);
        for (index, step) in derived.transitions.iter().enumerate() {
            // Any cut is safe: what is left is derived the same from the new place.
            *cursor = Cursor { value: step.after, place: Some(step.place), seq: cursor.seq + 1 };
            assert_eq!(read(cursor).transitions, derived.transitions[index + 1..], "cut after {index}");
        }
        if let Some(place) = derived.moved {
            cursor.place = Some(place);
        }
        let again = read(cursor);
        assert_eq!(again.moved, None);
        (derived.transitions, again)
    }
}

/// At least 1,000; `PROPTEST_CASES` can raise it.
fn cases() -> u32 {
    ProptestConfig::default().cases.max(1_000)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: cases(), max_shrink_iters: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn captured_updates_match_the_real_history(steps in steps()) {
        let mut git = Git::new();
        for step in &steps {
            git.run(step)?;
        }
        for on in 0..REFS {
            git.advance(on);
            git.advance(on);
        }
        git.run(&Step::Capture)?;
    }
}

fn log_of(entries: &[(u8, u8)]) -> (Vec<u8>, Vec<Position>) {
    let mut git = Git::new();
    let bytes: Vec<u8> = entries.iter().flat_map(|(old, new)| git.line(*old, *new)).collect();
    let positions = Log::read(bytes.as_slice(), None, KIND).unwrap().lines.iter().map(|line| line.place).collect();
    (bytes, positions)
}

fn captured(cursor: u8, place: Option<Position>, disk: u8, bytes: &[u8]) -> Vec<(ObjectId, ObjectId, Evidence)> {
    let log = Log::read(bytes, place, KIND).unwrap();
    let cursor = Cursor { value: value(cursor), place, seq: 1 };
    let steps = derive(&cursor, value(disk), &log).transitions;
    steps.into_iter().map(|step| (step.before, step.after, step.evidence)).collect()
}

#[test]
fn an_update_and_its_reversal_are_both_captured() {
    let (bytes, positions) = log_of(&[(0, 1), (1, 2), (2, 1)]);
    let exact = |old, new| (value(old), value(new), Evidence::Exact);
    assert_eq!(captured(1, Some(positions[0]), 1, &bytes), [exact(1, 2), exact(2, 1)]);
    assert_eq!(captured(1, Some(positions[2]), 1, &bytes), []);
    // Seen while the push back has its line, but not yet its rename.
    assert_eq!(captured(1, Some(positions[0]), 2, &bytes), [exact(1, 2)]);
}

#[test]
fn the_cursor_stops_before_a_running_push() {
    let (bytes, positions) = log_of(&[(0, 1), (1, 2)]);
    let log = Log::read(bytes.as_slice(), Some(Position::START), KIND).unwrap();
    let derived = derive(&Cursor::new(KIND), value(1), &log);
    assert_eq!(derived.transitions.last().unwrap().place, positions[0]);
    assert_eq!(captured(1, Some(positions[0]), 2, &bytes), [(value(1), value(2), Evidence::Exact)]);
}

#[test]
fn a_new_reflog_is_captured_in_full() {
    let (_, positions) = log_of(&[(0, 9), (9, 8), (8, 1)]);
    let (bytes, _) = log_of(&[(0, 1), (1, 2)]);
    assert_eq!(
        captured(1, Some(positions[2]), 2, &bytes),
        [
            (value(1), value(0), Evidence::Reconstructed),
            (value(0), value(1), Evidence::Exact),
            (value(1), value(2), Evidence::Exact)
        ]
    );
}

#[test]
fn a_truncated_reflog_is_resumed_or_bridged() {
    let (_, positions) = log_of(&[(0, 9), (9, 8), (8, 1)]);
    let (bytes, _) = log_of(&[(5, 1), (1, 2), (2, 3)]);
    let exact = |old, new| (value(old), value(new), Evidence::Exact);
    assert_eq!(captured(1, Some(positions[2]), 3, &bytes), [exact(1, 2), exact(2, 3)]);
    assert_eq!(
        captured(7, Some(positions[2]), 3, &bytes),
        [(value(7), value(5), Evidence::Reconstructed), exact(5, 1), exact(1, 2), exact(2, 3)]
    );
}

#[test]
fn a_ref_without_a_reflog_yields_one_update() {
    let (_, positions) = log_of(&[(0, 1)]);
    assert_eq!(captured(1, Some(positions[0]), 2, b""), [(value(1), value(2), Evidence::Unexplained)]);
    assert_eq!(captured(1, Some(positions[0]), 0, b""), [(value(1), value(0), Evidence::Unexplained)]);
    assert_eq!(captured(1, None, 1, b""), []);
}

#[test]
fn a_renamed_branch_starts_with_a_reconstructed_update() {
    let (bytes, _) = log_of(&[(0, 1), (1, 2), (2, 2), (2, 3)]);
    assert_eq!(
        captured(0, Some(Position::START), 3, &bytes),
        [(value(0), value(2), Evidence::Reconstructed), (value(2), value(3), Evidence::Exact)]
    );
}

#[test]
fn a_failed_push_at_the_start_of_a_trimmed_log_hides_no_update() {
    let (_, positions) = log_of(&[(0, 2)]);
    let (bytes, _) = log_of(&[(2, 3), (2, 3), (3, 2)]);
    let exact = |old, new| (value(old), value(new), Evidence::Exact);
    assert_eq!(captured(2, Some(positions[0]), 2, &bytes), [exact(2, 3), exact(3, 2)]);
}

#[test]
fn a_pruned_renamed_branch_is_not_captured_again() {
    let (_, positions) = log_of(&[(0, 2), (2, 2), (2, 1), (1, 3), (3, 1)]);
    let (thinned, _) = log_of(&[(0, 2), (2, 2), (2, 1)]);
    assert_eq!(captured(3, Some(positions[3]), 1, &thinned), [(value(3), value(1), Evidence::Unexplained)]);
}

fn step(before: u8, after: u8, seconds: Option<i64>) -> Transition {
    let before = value(before);
    let after = value(after);
    Transition { before, after, evidence: Evidence::Exact, place: Position::START, seconds, identity: None }
}

#[test]
fn updates_of_several_refs_are_ordered_by_time() {
    let chains = BTreeMap::from([
        (b"refs/heads/a".to_vec(), vec![step(0, 1, Some(5)), step(1, 2, Some(3))]),
        (b"refs/heads/b".to_vec(), vec![step(0, 1, Some(4)), step(1, 2, Some(5))]),
        (b"refs/heads/gone".to_vec(), vec![step(1, 0, None)]),
        (b"refs/heads/x".to_vec(), vec![step(1, 0, None)]),
        (b"refs/heads/x/y".to_vec(), vec![step(0, 1, Some(1))]),
    ]);
    let steps = |chain: Vec<Transition>| chain.into_iter().map(|update| order::Step::new(update, None)).collect();
    let chains = chains.into_iter().map(|(name, chain)| (name, steps(chain))).collect();
    let order: Vec<_> = order::merge(chains, |_| (0, (0, 0)))
        .into_iter()
        .map(|(name, step)| (String::from_utf8(name).unwrap(), step.transition.seconds))
        .collect();
    let expected = [
        ("refs/heads/x", None),
        ("refs/heads/x/y", Some(1)),
        ("refs/heads/b", Some(4)),
        ("refs/heads/a", Some(5)),
        ("refs/heads/a", Some(3)),
        ("refs/heads/b", Some(5)),
        ("refs/heads/gone", None),
    ];
    assert_eq!(order, expected.map(|(name, seconds)| (name.to_owned(), seconds)));
}

#[test]
fn a_mass_disappearance_is_detected() {
    assert_eq!(judge_disappearance(19, 19), Disappearance::Ordinary);
    assert_eq!(judge_disappearance(20, 10), Disappearance::Ordinary);
    assert_eq!(judge_disappearance(20, 11), Disappearance::Mass { known: 20, gone: 11 });
}
