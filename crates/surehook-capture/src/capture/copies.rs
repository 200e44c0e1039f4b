//! Judges directories that may be older than the cursors: mirrors, stale copies, and repositories that replace lost
//! ones. Blocking.
//!
//! The cursors of such a repository keep the values that receivers know. Each ref that differs gets a marker in place of
//! its reflog position, and has no event until it is updated. That event continues from the cursor's value.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use gix::ObjectId;
use gix::hash::Kind;
use surehook_core::files::if_exists;
use surehook_core::model::repositories::cursor::HighWater;

use super::reflog::{Begins, Line, Log, Position};
use super::reservation::RESERVATION_FILE;
use super::transitions::{Cursor, Derived, Evidence, Transition, baseline_position, derive};
use super::{directory, snapshot};

/// The replacement lacks the ref.
const MISSING: Position = Position { birth_hash: Some([0; 32]), ..Position::START };
/// The replacement has another value for the ref. Its reflog has only later lines.
const OUTDATED: Position = Position { birth_hash: Some([1; 32]), ..Position::START };
/// A marker that names the copy's value starts like [`OUTDATED`], and ends with the first 20 bytes of that value.
const OUTDATED_PREFIX: [u8; 12] = [1; 12];

/// The cursors of a repository, by ref name.
pub(crate) type Cursors = BTreeMap<Vec<u8>, Cursor>;

/// Whether the directory has seen every event that the database has.
pub(crate) fn is_current(git_dir: &Path, committed: HighWater) -> bool {
    match directory::read_high_water(git_dir) {
        Some(mark) => mark.epoch == committed.epoch && mark.sequence >= committed.sequence,
        None => committed.sequence == 0,
    }
}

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
    let is_of_copy = |value: ObjectId| cursor.place == Some(marker(value));
    let produced_copy = |line: &Line| line.update.as_ref().is_some_and(|update| is_of_copy(update.new));
    let history = log.lines.iter().rposition(produced_copy);
    let start = history.map_or(Position::START, |at| log.lines[at].place);
    let later = Log { begins: Begins::AfterPlace(start), lines: log.lines[history.map_or(0, |at| at + 1)..].to_vec() };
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
    let Some(first) = transitions.first_mut() else { return Derived { transitions, moved: None } };
    first.before = cursor.value;
    // Receivers already know this value.
    let repeated = (first.after == cursor.value).then(|| transitions.remove(0).place);
    Derived { moved: repeated.filter(|_| transitions.is_empty()), transitions }
}

/// Prepares an empty repository or a backup to replace a lost one, and returns the new positions of its cursors. Updates
/// that the backup has, and that were never captured, remain to be captured.
pub(crate) fn prepare_replacement(
    git_dir: &Path,
    kind: Kind,
    cursors: &Cursors,
    committed: HighWater,
) -> io::Result<BTreeMap<Vec<u8>, Position>> {
    let values = snapshot::baseline(git_dir, kind).map_err(io::Error::other)?;
    let mut pending = BTreeMap::new();
    if is_current(git_dir, committed) {
        pending = snapshot::scan(git_dir, kind, cursors, &BTreeSet::new()).chains;
        pending.retain(|_, chain| chain.iter().all(|update| update.evidence == Evidence::Exact));
    } else {
        if_exists(std::fs::remove_file(git_dir.join(RESERVATION_FILE)))?;
        directory::write_high_water(git_dir, committed)?;
    }
    let mut positions = BTreeMap::new();
    for (name, cursor) in cursors.iter().filter(|(name, _)| !pending.contains_key(*name)) {
        let log = snapshot::log_path(git_dir, name);
        if log.is_file() {
            std::fs::remove_file(log)?;
        }
        let position = match values.get(name).map(|(value, _)| *value) {
            value if value.unwrap_or(kind.null()) == cursor.value => Position::START,
            Some(_) => OUTDATED,
            None => MISSING,
        };
        positions.insert(name.clone(), position);
    }
    rustix::fs::syncfs(std::fs::File::open(git_dir)?)?;
    Ok(positions)
}
