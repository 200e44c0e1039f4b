//! Judges directories that may be older than the cursors: mirrors, stale copies, and repositories that replace lost
//! ones. Blocking.
//!
//! The cursors of such a repository keep the values that receivers know. Each ref that differs gets a marker in place of
//! its reflog position, and has no event until it is updated. That event continues from the cursor's value.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use gix::hash::Kind;
use surehook_core::files::if_exists;
use surehook_core::model::repositories::cursor::HighWater;

use super::markers::{MISSING, OUTDATED};
use super::reflog::Position;
use super::reservation::RESERVATION_FILE;
use super::transitions::{Cursor, Evidence};
use super::{directory, snapshot};

/// The cursors of a repository, by ref name.
pub(crate) type Cursors = BTreeMap<Vec<u8>, Cursor>;

/// Whether the directory has seen every event that the database has.
pub(crate) fn is_current(git_dir: &Path, committed: HighWater) -> bool {
    match directory::read_high_water(git_dir) {
        Some(mark) => mark.epoch == committed.epoch && mark.sequence >= committed.sequence,
        None => committed.sequence == 0,
    }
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

    // A backup that has every captured update keeps the later ones in its reflogs. An older one gets the current marks.
    let mut pending = BTreeMap::new();
    if is_current(git_dir, committed) {
        pending = snapshot::scan(git_dir, kind, cursors, &BTreeSet::new()).chains;
        pending.retain(|_, chain| chain.iter().all(|update| update.evidence == Evidence::Exact));
    } else {
        if_exists(std::fs::remove_file(git_dir.join(RESERVATION_FILE)))?;
        directory::write_high_water(git_dir, committed)?;
    }

    // Every other ref starts a new reflog. Its cursor is marked if the backup has another value.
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
