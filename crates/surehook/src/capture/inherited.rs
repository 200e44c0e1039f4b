//! Chooses the initial cursors of a repository that appears in a watched directory. Blocking and read-only.
//!
//! Pushes that precede its discovery must produce events, but refs that came with a fork, copy or move should not. When
//! the files cannot distinguish the two, the ref produces an event.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use gix::ObjectId;
use jiff::Timestamp;

use super::reflog::{Log, Position, Update};
use super::refs::{open_file, read_packed, ref_path};
use super::snapshot::{self, log_path};
use crate::git::hooks::records::Records;
use crate::git::scope::RefScope;

/// A value and reflog position for each ref. A ref that has none is captured from the start of its reflog.
pub(crate) type Cursors = BTreeMap<Vec<u8>, (ObjectId, Position)>;

/// The refs that a repository inherited.
pub(crate) enum Inherited {
    Everything,
    /// Those that are older than the watch, or were cloned.
    Before(Timestamp),
    /// Those that it shares with the repository that it was copied from, which may have changed since.
    CopiedFrom {
        original: PathBuf,
        captured: BTreeMap<Vec<u8>, ObjectId>,
    },
}

impl Inherited {
    pub(crate) fn cursors(&self, git_dir: &Path) -> Result<Cursors, String> {
        let repository = crate::git::open_options().open(git_dir).map_err(|error| error.to_string())?;
        let (kind, scope) = (repository.object_hash(), RefScope::of(&repository));
        let mut cursors = snapshot::baseline(git_dir, kind)?;
        cursors.retain(|name, _| scope.includes(name));
        match self {
            Self::Everything => {}
            Self::CopiedFrom { original, captured } => {
                let records = Records::read(original);
                let mut previous = records.previous_values();
                for (name, cursor) in cursors.iter_mut().filter(|(name, (value, _))| captured.get(*name) != Some(value))
                {
                    let mut values = previous.remove(name.as_slice()).unwrap_or_default();
                    values.extend(captured.get(name));
                    let logs = [git_dir, original.as_path()].map(|directory| logged_updates(directory, name, kind));
                    *cursor = cursor_when_copied(*cursor, &logs, &values).unwrap_or((kind.null(), cursor.1));
                }
            }
            Self::Before(start) => {
                let cloned = cloned_refs(&repository)?;
                let rewound = cursors.into_iter().filter_map(|(name, current)| {
                    let cursor = rewind(git_dir, &name, current, cloned.get(&name), *start)?;
                    Some((name, cursor))
                });
                cursors = rewound.collect();
            }
        }
        Ok(cursors)
    }
}

/// Whether the repository was created before `start`, and so was moved here or copied with its modification times.
pub(crate) fn predates(git_dir: &Path, start: Timestamp) -> bool {
    modified(&git_dir.join("HEAD")).is_some_and(|written| written < SystemTime::from(start))
}

/// Whether the repository looks like a clone that has not written its refs yet.
pub(crate) fn is_unfinished_clone(repository: &gix::Repository) -> bool {
    has_origin(repository)
        && snapshot::baseline(repository.git_dir(), repository.object_hash()).is_ok_and(|refs| refs.is_empty())
}

/// Finds the point at which a copy's ref diverged from the original's, given both reflogs and further values that the
/// original's ref has had. Returns `None` if they have nothing in common.
fn cursor_when_copied(
    current: (ObjectId, Position),
    [copy, original]: &[Vec<(Update, Position)>; 2],
    values: &[ObjectId],
) -> Option<(ObjectId, Position)> {
    let is_inherited = |value: ObjectId| {
        values.contains(&value) || original.iter().any(|(update, _)| update.old == value || update.new == value)
    };
    // Deleting the original's ref also deleted the lines that they shared.
    if original.is_empty() && is_inherited(current.0) {
        return Some(current);
    }
    let last_shared = copy.iter().rposition(|(ours, _)| original.iter().any(|(theirs, _)| ours == theirs));
    let (next, position) = last_shared.map_or((0, Position::START), |index| (index + 1, copy[index].1));
    let cursor = copy.get(next).map_or(current, |(first_own, _)| (first_own.old, position));
    (!cursor.0.is_null() && is_inherited(cursor.0)).then_some(cursor)
}

/// The valid lines of a ref's reflog, oldest first. Empty if it is missing or unreadable.
fn logged_updates(git_dir: &Path, name: &[u8], kind: gix::hash::Kind) -> Vec<(Update, Position)> {
    let log = open_file(&log_path(git_dir, name)).and_then(|file| Log::read(&file, None, kind)).unwrap_or(Log::EMPTY);
    log.lines.into_iter().filter_map(|line| Some((line.update?, line.place))).collect()
}

/// Moves a ref's cursor back to before the updates that were made since `start`.
fn rewind(
    git_dir: &Path,
    name: &[u8],
    (value, position): (ObjectId, Position),
    cloned: Option<&ObjectId>,
    start: Timestamp,
) -> Option<(ObjectId, Position)> {
    let written = modified(&ref_path(git_dir, name)).or_else(|| modified(&git_dir.join("packed-refs")));
    if written.is_some_and(|written| written < SystemTime::from(start)) {
        return Some((value, position));
    }
    if logged_updates(git_dir, name, value.kind()).first().is_some_and(|(first, _)| first.seconds < start.as_second()) {
        // Report the current value once, instead of replaying years of history.
        return Some((cloned.copied().unwrap_or_else(|| value.kind().null()), position));
    }
    cloned.map(|cloned| (*cloned, Position::START))
}

/// A clone writes packed-refs and then HEAD, whereas a push writes loose refs. A newer packed-refs may contain pushes.
fn cloned_refs(repository: &gix::Repository) -> Result<BTreeMap<Vec<u8>, ObjectId>, String> {
    let git_dir = repository.git_dir();
    if has_origin(repository) && modified(&git_dir.join("packed-refs")) <= modified(&git_dir.join("HEAD")) {
        read_packed(git_dir, repository.object_hash())
    } else {
        Ok(BTreeMap::new())
    }
}

fn has_origin(repository: &gix::Repository) -> bool {
    repository.config_snapshot().string("remote.origin.url").is_some()
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|file| file.modified()).ok()
}
