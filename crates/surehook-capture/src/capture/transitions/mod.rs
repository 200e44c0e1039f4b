//! Derives the updates of a ref from its cursor, its value on disk and its reflog. Pure.
//!
//! The walk starts at the value on disk and goes backwards: the line whose `new` is that value produced it, and its
//! `old` is the previous value. Git appends the line before it renames the ref, so a line that does not connect belongs
//! to a push that failed or is still running. The cursor stops at the line that produced the captured value, because
//! moving past later lines would lose a running push.

use gix::ObjectId;
pub use surehook_core::model::repositories::cursor::Cursor;

use super::reflog::{Begins, Identity, Log, Position};

/// How well a transition is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The log has a line for it.
    Exact,
    /// It bridges a gap in the reflog. Both values are real, but updates between them are lost.
    Reconstructed,
    /// The reflog has no record of it, so a second read of the ref must confirm it.
    Unexplained,
}

/// One update of a ref.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transition {
    /// The value before; zeros for a creation.
    pub before: ObjectId,
    /// The value after; zeros for a deletion.
    pub after: ObjectId,
    /// How well it is known.
    pub evidence: Evidence,
    /// The cursor's position after this update.
    pub place: Position,
    /// The Unix time in the reflog line.
    pub seconds: Option<i64>,
    /// The person in the reflog line.
    pub identity: Option<Identity>,
}

/// The uncaptured updates of one ref.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Derived {
    /// The updates, oldest first.
    pub transitions: Vec<Transition>,
    /// The cursor's new position, if it moved without any update.
    pub moved: Option<Position>,
}

/// Derives the updates from `cursor` to `disk`, which is zeros for a missing ref. `log` must be read from the cursor's
/// position and be consistent with `disk`.
pub fn derive(cursor: &Cursor, disk: ObjectId, log: &Log) -> Derived {
    let walk = walk_back(cursor, disk, log);
    let found = match log.begins {
        Begins::AfterPlace(place) => Some(place),
        Begins::AtFirstLine => None,
    };

    // If the reflog does not lead back to the cursor, one update covers the gap.
    let mut transitions = Vec::with_capacity(walk.lines.len() + 1);
    if walk.reached != cursor.value {
        let (evidence, place) = match walk.bridge {
            Some(place) => (Evidence::Reconstructed, place),
            None if walk.lines.is_empty() => {
                (Evidence::Unexplained, found.unwrap_or_else(|| baseline_position(disk, log)))
            }
            None => (Evidence::Reconstructed, found.unwrap_or(Position::START)),
        };
        transitions.push(Transition {
            before: cursor.value,
            after: walk.reached,
            evidence,
            place,
            seconds: None,
            identity: None,
        });
    }

    // The walk went backwards, and the updates are captured oldest first.
    for index in walk.lines.iter().rev() {
        let line = &log.lines[*index];
        if let Some(update) = &line.update {
            transitions.push(Transition {
                before: update.old,
                after: update.new,
                evidence: Evidence::Exact,
                place: line.place,
                seconds: Some(update.seconds),
                identity: update.identity.clone(),
            });
        }
    }

    // Without an update, the cursor's position can still have moved, as after a trim.
    let position = found.unwrap_or_else(|| baseline_position(disk, log));
    let moved = (transitions.is_empty() && cursor.place != Some(position)).then_some(position);
    Derived { transitions, moved }
}

/// Reports a ref that became symbolic as deleted. Its later updates are captured through its target.
pub fn derive_symbolic(cursor: &Cursor, log: &Log) -> Derived {
    let place = match (log.lines.last(), log.begins) {
        (Some(line), _) => line.place,
        (None, Begins::AfterPlace(place)) => place,
        (None, Begins::AtFirstLine) => Position::START,
    };

    let transitions = if cursor.value.is_null() {
        Vec::new()
    } else {
        vec![Transition {
            before: cursor.value,
            after: cursor.value.kind().null(),
            evidence: Evidence::Unexplained,
            place,
            seconds: None,
            identity: None,
        }]
    };

    let moved = (transitions.is_empty() && cursor.place != Some(place)).then_some(place);
    Derived { transitions, moved }
}

/// The cursor position that treats the current value as already captured.
pub fn baseline_position(disk: ObjectId, log: &Log) -> Position {
    producer(log, disk).unwrap_or_else(|| boundary(log, disk))
}

struct Walk {
    /// Indices of the connected lines, newest first.
    lines: Vec<usize>,
    /// The value that the oldest of them begins with.
    reached: ObjectId,
    /// Set if the walk stopped at a rename or copy.
    bridge: Option<Position>,
}

fn walk_back(cursor: &Cursor, disk: ObjectId, log: &Log) -> Walk {
    let mut walk = Walk { lines: Vec::new(), reached: disk, bridge: None };
    let mut newest_occurrence = None;

    for (index, line) in log.lines.iter().enumerate().rev() {
        if walk.reached == cursor.value && newest_occurrence.is_none() {
            newest_occurrence = Some(walk.lines.len());
        }

        // A line that did not produce the value belongs to a push that failed or is still running.
        let Some(update) = line.update.as_ref().filter(|update| update.new == walk.reached) else { continue };
        if update.old == update.new {
            // A rename or copy: earlier lines belong to another ref.
            walk.bridge = Some(line.place);
            break;
        }
        walk.lines.push(index);
        walk.reached = update.old;
    }

    if log.begins == Begins::AtFirstLine {
        drop_captured_lines(&mut walk, newest_occurrence, cursor, disk, log);
    }
    walk
}

/// Drops lines that may already be captured, judging by the start of the reflog. This is needed only if the cursor's
/// position is lost: every line after a known position is new, even one that returns to the cursor's value.
fn drop_captured_lines(walk: &mut Walk, newest_occurrence: Option<usize>, cursor: &Cursor, disk: ObjectId, log: &Log) {
    let Some(first) = log.lines.first() else { return };
    let birth_hash = cursor.place.and_then(|place| place.birth_hash);
    let is_same_log = birth_hash.is_some() && birth_hash == first.place.line_hash;
    let is_creation = first.update.as_ref().is_some_and(|update| update.old.is_null());

    if cursor.place.is_some() && is_creation && !is_same_log {
        // The ref was recreated, so the whole reflog is new.
        return;
    }
    if birth_hash.is_some() && !is_same_log && walk.bridge.is_none() && walk.reached == cursor.value {
        // The reflog was truncated exactly through the captured line.
        return;
    }

    if let Some(count) = newest_occurrence {
        // Lines before the last occurrence of the captured value may already be captured.
        walk.lines.truncate(count);
        walk.reached = cursor.value;
        walk.bridge = None;
    } else if is_same_log && walk.reached != cursor.value {
        // The captured line was pruned, and the remaining lines may be older than it.
        walk.lines.clear();
        walk.reached = disk;
        walk.bridge = None;
    }
}

/// The end of the newest line that produced this value.
fn producer(log: &Log, value: ObjectId) -> Option<Position> {
    let produced = |line: &&super::reflog::Line| line.update.as_ref().is_some_and(|update| update.new == value);
    log.lines.iter().rfind(produced).map(|line| line.place)
}

/// The end of the last finished line. Trailing lines that start from `value` may belong to running pushes.
fn boundary(log: &Log, value: ObjectId) -> Position {
    let may_be_running = |line: &&super::reflog::Line| line.update.as_ref().is_some_and(|update| update.old == value);
    log.lines.iter().rev().find(|line| !may_be_running(line)).map_or(Position::START, |line| line.place)
}

/// An update with the name of its ref.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefTransition {
    /// Full name of the ref, as bytes.
    pub name: Vec<u8>,
    /// The update.
    pub transition: Transition,
}

/// Whether enough refs disappeared at once to suggest a storage fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disappearance {
    /// A normal number.
    Ordinary,
    /// More than half of twenty or more.
    Mass {
        /// The number of refs that existed at the last capture.
        known: usize,
        /// How many of these are gone.
        gone: usize,
    },
}

/// Classifies the disappearance of `gone` out of `known` refs.
pub fn judge_disappearance(known: usize, gone: usize) -> Disappearance {
    if known >= 20 && gone * 2 > known { Disappearance::Mass { known, gone } } else { Disappearance::Ordinary }
}

#[cfg(test)]
mod tests;
