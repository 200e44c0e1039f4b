//! Chooses the initial cursors of a repository that appears in a watched directory. Blocking and read-only.
//!
//! Pushes that precede its discovery must produce events, but refs that came with a fork, copy or move should not. When
//! the files cannot distinguish the two, the ref produces an event.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use gix::ObjectId;
use jiff::Timestamp;

use super::reflog::{Log, Place};
use super::refs::{open_file, read_packed, ref_path};
use super::snapshot::{self, log_path};
use crate::git::scope::RefScope;

/// A value and reflog position for each ref. A ref that has none is captured from the start of its reflog.
pub(crate) type Cursors = BTreeMap<Vec<u8>, (ObjectId, Place)>;

/// The refs that a repository inherited.
pub(crate) enum Inherited {
    Everything,
    /// Those that are older than the watch, or were cloned.
    Before(Timestamp),
    /// Those that have these values in the repository that it was copied from.
    CopiedFrom(BTreeMap<Vec<u8>, ObjectId>),
}

impl Inherited {
    pub(crate) fn cursors(&self, git_dir: &Path) -> Result<Cursors, String> {
        let repository = crate::git::open_options().open(git_dir).map_err(|error| error.to_string())?;
        let (kind, scope) = (repository.object_hash(), RefScope::of(&repository));
        let mut cursors = snapshot::baseline(git_dir, kind)?;
        cursors.retain(|name, _| scope.includes(name));
        match self {
            Self::Everything => {}
            Self::CopiedFrom(original) => {
                let changed = cursors.iter_mut().filter(|(name, (value, _))| original.get(*name) != Some(value));
                changed.for_each(|(_, (value, _))| *value = kind.null());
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

/// Whether the repository looks like a clone that has not written its refs yet.
pub(crate) fn is_unfinished_clone(repository: &gix::Repository) -> bool {
    has_origin(repository)
        && snapshot::baseline(repository.git_dir(), repository.object_hash()).is_ok_and(|refs| refs.is_empty())
}

/// Moves a ref's cursor back to before the updates that were made since `start`.
fn rewind(
    git_dir: &Path,
    name: &[u8],
    (value, place): (ObjectId, Place),
    cloned: Option<&ObjectId>,
    start: Timestamp,
) -> Option<(ObjectId, Place)> {
    let written = modified(&ref_path(git_dir, name)).or_else(|| modified(&git_dir.join("packed-refs")));
    if written.is_some_and(|written| written < SystemTime::from(start)) {
        return Some((value, place));
    }
    let log = open_file(&log_path(git_dir, name)).and_then(|file| Log::read(&file, None, value.kind())).ok();
    let first_logged = log.and_then(|log| Some(log.lines.first()?.update.as_ref()?.seconds));
    if first_logged.is_some_and(|seconds| seconds < start.as_second()) {
        // Report the current value once, instead of replaying years of history.
        return Some((cloned.copied().unwrap_or_else(|| value.kind().null()), place));
    }
    cloned.map(|cloned| (*cloned, Place::START))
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
