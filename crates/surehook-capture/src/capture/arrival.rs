//! Judges the refs of a repository that is new to a watch. Blocking.
//!
//! Only a hook record or a reflog line proves a push. A file time can prove the opposite: that a ref is older than the
//! watch, or than the repository's arrival. Refs with neither are sent only if they have the shape of a first push.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use gix::ObjectId;
use jiff::Timestamp;
use surehook_git::hooks::records::{self, ARRIVAL_FILE, Attempt, Records};

use super::evidence::UNPROVEN_REFS_MAX;
use super::inherited::{Cursors, logged_updates};
use super::order::{NANOS_PER_SECOND, modified_ns, to_nanoseconds};
use super::reflog::Position;
use super::refs::{open_file, read_packed, ref_path};
use super::snapshot::log_path;

/// The end of a reflog line that `git receive-pack` wrote.
const PUSH_MESSAGE: &[u8; 6] = b"\tpush\n";

/// The value and reflog position of a ref before its updates, if it existed.
type Base = Option<(ObjectId, Position)>;

/// What becomes of a ref.
pub(super) enum Verdict {
    Inherited,
    Hold,
    SendFrom(Base),
}

/// What the files show about a ref.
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

/// How and when a repository entered a watch.
pub(super) struct Arrival<'a> {
    git_dir: &'a Path,
    watched_ns: i64,
    /// When it was created or moved here.
    arrived_ns: i64,
    packed: BTreeMap<Vec<u8>, ObjectId>,
    packed_ns: Option<i64>,
    /// packed-refs is still the one that a clone wrote, just before HEAD.
    is_clone: bool,
    has_origin: bool,
    /// A fetch or a copy wrote its loose refs.
    has_foreign_refs: bool,
}

impl<'a> Arrival<'a> {
    /// For a repository in a watch that started at `start`.
    pub(super) fn of(
        git_dir: &'a Path,
        kind: gix::hash::Kind,
        start: Timestamp,
        has_origin: bool,
    ) -> Result<Self, String> {
        let watched_ns = nanoseconds(start);
        let packed_ns = modified_ns(&git_dir.join("packed-refs"));
        let born = fs::metadata(git_dir).and_then(|directory| directory.created()).ok();
        let born_ns = born.and_then(|born| i64::try_from(born.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok());
        let moved_ns = modified_ns(&records::directory(git_dir).join(ARRIVAL_FILE));
        Ok(Self {
            git_dir,
            watched_ns,
            arrived_ns: born_ns.max(moved_ns).unwrap_or(0).max(watched_ns),
            packed: read_packed(git_dir, kind)?,
            packed_ns,
            is_clone: packed_ns.is_some() && packed_ns <= modified_ns(&git_dir.join("HEAD")),
            has_origin,
            has_foreign_refs: git_dir.join("FETCH_HEAD").exists(),
        })
    }

    /// For a copy of a watched repository, whose hooks and reflogs record its own pushes.
    pub(super) fn of_copy(git_dir: &'a Path, kind: gix::hash::Kind) -> Result<Self, String> {
        Ok(Self { has_foreign_refs: true, ..Self::of(git_dir, kind, Timestamp::UNIX_EPOCH, false)? })
    }

    /// Whether a record belongs to a push since the arrival.
    pub(super) fn is_own_push(&self, attempt: &Attempt) -> bool {
        attempt.is_push && attempt.time_ns >= self.arrived_ns
    }

    pub(super) fn judge(&self, refs: &Cursors, records: &Records) -> BTreeMap<Vec<u8>, Verdict> {
        let findings: Vec<Finding> =
            refs.iter().map(|(name, (value, _))| self.examine(name, *value, records.attempts(name))).collect();
        let count = |wanted: fn(&Finding) -> bool| findings.iter().filter(|finding| wanted(finding)).count();
        let is_few =
            !self.has_foreign_refs && count(|finding| matches!(finding, Finding::Loose(_))) <= UNPROVEN_REFS_MAX;
        // All of its history was pushed here. Several packed refs are more likely a migration than a push and a gc.
        let is_new = is_few
            && !(self.is_clone || self.has_origin || predates_ns(self.git_dir, self.arrived_ns))
            && count(|finding| matches!(finding, Finding::Inherited | Finding::Brought)) == 0
            && count(|finding| matches!(finding, Finding::Packed)) <= 1;
        let send = |base: Base| Verdict::SendFrom(base.filter(|(_, position)| !is_new || *position != Position::START));
        let verdicts = findings.iter().map(|finding| match finding {
            Finding::Inherited => Verdict::Inherited,
            Finding::Pushed(base) => send(*base),
            Finding::Loose(base) if is_few => send(*base),
            Finding::Packed if is_new => send(None),
            Finding::Brought | Finding::Loose(_) | Finding::Packed => Verdict::Hold,
        });
        refs.keys().cloned().zip(verdicts).collect()
    }

    fn examine(&self, name: &[u8], value: ObjectId, attempts: &[Attempt]) -> Finding {
        let loose_ns = modified_ns(&ref_path(self.git_dir, name));
        let written_ns = loose_ns.or(self.packed_ns).unwrap_or(i64::MAX);
        if written_ns < self.watched_ns || (loose_ns.is_none() && self.is_clone && self.has_origin) {
            return Finding::Inherited;
        }
        if written_ns < self.arrived_ns {
            return Finding::Brought;
        }
        let base = |value: ObjectId, position: Position| (!value.is_null()).then_some((value, position));
        let log = logged_updates(self.git_dir, name, value.kind());
        let old = log.iter().take_while(|(update, _)| update.seconds < self.arrived_ns / NANOS_PER_SECOND).count();
        let before = |at: usize| base(log[at].0.old, at.checked_sub(1).map_or(Position::START, |at| log[at].1));
        let end = log.last().map_or(Position::START, |(_, position)| *position);
        let succeeded = |attempt: &&Attempt| attempt.is_committed || attempt.after == value;
        let pushed = attempts.iter().filter(succeeded).find(|attempt| self.is_own_push(attempt));
        let packed = self.packed.get(name).and_then(|packed| base(*packed, end));
        if let Some(at) = (old..log.len()).find(|at| self.is_push_line(name, log[*at].1)) {
            Finding::Pushed(before(at))
        } else if let Some(attempt) = pushed {
            Finding::Pushed(attempt.before.and_then(|before| base(before, end)))
        } else if loose_ns.is_none() {
            Finding::Packed
        } else if old < log.len() {
            Finding::Loose(before(old))
        } else if log.is_empty() {
            Finding::Loose(packed)
        } else {
            Finding::Brought
        }
    }

    fn is_push_line(&self, name: &[u8], end: Position) -> bool {
        let mut tail = [0; PUSH_MESSAGE.len()];
        let offset = end.offset.saturating_sub(tail.len() as u64);
        let read = open_file(&log_path(self.git_dir, name)).and_then(|file| file.read_exact_at(&mut tail, offset));
        read.is_ok() && tail == *PUSH_MESSAGE
    }
}

/// Installs the recording hooks in a repository that is new to the watch at `root`. If it was moved there, saves the
/// time of the move first, because any change to its directory erases that.
pub(crate) fn note(git_dir: &Path, root: &Path) -> std::io::Result<()> {
    // A rename changes a directory's status, but not its contents.
    let moved = |path: &Path| {
        let directory = fs::metadata(path).ok()?;
        let changed_ns = to_nanoseconds(directory.ctime(), directory.ctime_nsec());
        (changed_ns > to_nanoseconds(directory.mtime(), directory.mtime_nsec())).then_some(changed_ns)
    };
    let below_root = git_dir.ancestors().take_while(|path| path.starts_with(root) && *path != root);
    let moved_ns = below_root.filter_map(moved).max().filter(|_| !records::directory(git_dir).exists());
    let installed = surehook_git::hooks::install_recording(git_dir);
    if let Some(moved_ns) = moved_ns {
        let file = fs::File::create_new(records::directory(git_dir).join(ARRIVAL_FILE))?;
        file.set_modified(UNIX_EPOCH + std::time::Duration::from_nanos(moved_ns.unsigned_abs()))?;
    }
    installed
}

/// Whether the repository was created before `start`, and so was moved here or copied with its modification times.
pub(crate) fn predates(git_dir: &Path, start: Timestamp) -> bool {
    predates_ns(git_dir, nanoseconds(start))
}

fn predates_ns(git_dir: &Path, time_ns: i64) -> bool {
    modified_ns(&git_dir.join("HEAD")).is_some_and(|written_ns| written_ns < time_ns)
}

fn nanoseconds(time: Timestamp) -> i64 {
    i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX)
}
