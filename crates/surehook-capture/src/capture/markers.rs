//! Marks the cursors of a repository whose directory was replaced by a copy, and derives the updates of those refs.

use gix::ObjectId;

use super::reflog::{Begins, Line, Log, Position};
use super::transitions::{Cursor, Derived, Evidence, Transition, baseline_position, derive};

/// The replacement lacks the ref.
pub(super) const MISSING: Position = Position { birth_hash: Some([0; 32]), ..Position::START };

/// The replacement has another value for the ref. Its reflog has only later lines.
pub(super) const OUTDATED: Position = Position { birth_hash: Some([1; 32]), ..Position::START };

/// A marker that names the copy's value starts like [`OUTDATED`], and ends with the first 20 bytes of that value.
const OUTDATED_PREFIX: [u8; 12] = [1; 12];

/// The marker for a ref that has `value` in a copy.
pub(super) fn marker(value: ObjectId) -> Position {
    if value.is_null() {
        return MISSING;
    }
    let mut hash = [0; 32];
    let bytes = OUTDATED_PREFIX.iter().chain(value.as_slice());
    hash.iter_mut().zip(bytes).for_each(|(target, byte)| *target = *byte);
    Position { birth_hash: Some(hash), ..Position::START }
}

/// Whether the ref has not been updated since its directory was replaced.
pub(super) fn is_marked(cursor: &Cursor) -> bool {
    let is_outdated = |hash: [u8; 32]| hash.starts_with(&OUTDATED_PREFIX);
    cursor.place.is_some_and(|place| place == MISSING || place.birth_hash.is_some_and(is_outdated))
}

/// Like [`derive()`], for a marked cursor. The reflog lines up to the copy's value are history, and produce no update.
pub(super) fn derive_marked(cursor: &Cursor, disk: ObjectId, log: &Log) -> Derived {
    // Find the last line that produced the copy's value.
    let is_of_copy = |value: ObjectId| cursor.place == Some(marker(value));
    let produced_copy = |line: &Line| line.update.as_ref().is_some_and(|update| is_of_copy(update.new));
    let history = log.lines.iter().rposition(produced_copy);
    let start = history.map_or(Position::START, |at| log.lines[at].place);
    let later = Log { begins: Begins::AfterPlace(start), lines: log.lines[history.map_or(0, |at| at + 1)..].to_vec() };

    // Derive the updates from the later lines. Without any, only another value on disk is an update.
    let is_replaced = if cursor.place == Some(OUTDATED) { disk.is_null() } else { !is_of_copy(disk) };
    let mut transitions = match later.lines.iter().find_map(|line| line.update.as_ref()) {
        Some(first) => derive(&Cursor { value: first.old, ..*cursor }, disk, &later).transitions,
        None if is_replaced => {
            let evidence = Evidence::Unexplained;
            let place = baseline_position(disk, log);
            vec![Transition { before: cursor.value, after: disk, evidence, place, seconds: None, identity: None }]
        }
        None => Vec::new(),
    };

    // The first update starts at the value that receivers know, and not at the copy's.
    let Some(first) = transitions.first_mut() else { return Derived { transitions, moved: None } };
    first.before = cursor.value;
    // Receivers already know this value.
    let repeated = (first.after == cursor.value).then(|| transitions.remove(0).place);
    Derived { moved: repeated.filter(|_| transitions.is_empty()), transitions }
}
