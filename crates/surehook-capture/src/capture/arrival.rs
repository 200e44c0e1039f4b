//! Gathers the facts about a repository that is new to a watch, from which `decision` judges its refs. Blocking.

mod decision;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::UNIX_EPOCH;

use gix::ObjectId;
use jiff::Timestamp;
use surehook_git::hooks::records::{self, ARRIVAL_FILE, Attempt, Records};

pub(super) use self::decision::ArrivalVerdict;
use self::decision::{RefFacts, ReflogFact, RepositoryFacts};
use super::order::{modified_ns, to_nanoseconds};
use super::reflog::{Log, Position, Update};
use super::refs::{open_file, read_packed, ref_path};
use super::snapshot::log_path;

/// The end of a reflog line that `git receive-pack` wrote.
const PUSH_MESSAGE: &[u8; 6] = b"\tpush\n";

/// A repository that has entered a watch.
pub(super) struct Arrival<'a> {
    git_dir: &'a Path,
    packed: BTreeMap<Vec<u8>, ObjectId>,
    facts: RepositoryFacts,
}

impl<'a> Arrival<'a> {
    /// For a repository in a watch that started at `start`.
    pub(super) fn of(
        git_dir: &'a Path,
        kind: gix::hash::Kind,
        start: Timestamp,
        has_origin: bool,
    ) -> Result<Self, String> {
        let packed_ns = modified_ns(&git_dir.join("packed-refs"));
        let born = fs::metadata(git_dir).and_then(|directory| directory.created()).ok();
        let born_ns = born.and_then(|born| i64::try_from(born.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok());
        let moved_ns = modified_ns(&records::directory(git_dir).join(ARRIVAL_FILE));
        let packed = read_packed(git_dir, kind)?;
        let facts = RepositoryFacts {
            watched_ns: nanoseconds(start),
            placed_ns: born_ns.max(moved_ns),
            head_ns: modified_ns(&git_dir.join("HEAD")),
            packed_ns,
            has_origin,
            has_foreign_refs: git_dir.join("FETCH_HEAD").exists(),
        };
        Ok(Self { git_dir, packed, facts })
    }

    /// For a copy of a watched repository, whose hooks and reflogs record its own pushes.
    pub(super) fn of_copy(git_dir: &'a Path, kind: gix::hash::Kind) -> Result<Self, String> {
        let mut arrival = Self::of(git_dir, kind, Timestamp::UNIX_EPOCH, false)?;
        arrival.facts.has_foreign_refs = true;
        Ok(arrival)
    }

    /// Whether a record belongs to a push since the arrival.
    pub(super) fn is_own_push(&self, attempt: &Attempt) -> bool {
        self.facts.is_own_push(attempt)
    }

    pub(super) fn judge(&self, refs: &Cursors, records: &Records) -> BTreeMap<Vec<u8>, ArrivalVerdict> {
        let facts = refs.iter().map(|(name, (value, _))| self.read_ref(name, *value, records));
        refs.keys().cloned().zip(self.facts.judge(facts)).collect()
    }

    fn read_ref(&self, name: &[u8], value: ObjectId, records: &Records) -> RefFacts {
        let loose_ns = modified_ns(&ref_path(self.git_dir, name));
        let reflog = if self.facts.needs_reflog(loose_ns) { self.read_reflog(name, value.kind()) } else { Vec::new() };
        let packed = self.packed.get(name).copied();
        RefFacts { value, loose_ns, packed, reflog, attempts: records.attempts(name).to_vec() }
    }

    fn read_reflog(&self, name: &[u8], kind: gix::hash::Kind) -> Vec<ReflogFact> {
        let lines = logged_updates(self.git_dir, name, kind);
        let file = open_file(&log_path(self.git_dir, name)).ok();
        let facts = lines.into_iter().map(|(update, end)| {
            let is_push = file.as_ref().is_some_and(|file| is_push_line(file, end));
            ReflogFact { before: update.old, seconds: update.seconds, end, is_push }
        });
        facts.collect()
    }
}

fn is_push_line(reflog: &fs::File, end: Position) -> bool {
    let mut tail = [0; PUSH_MESSAGE.len()];
    let offset = end.offset.saturating_sub(tail.len() as u64);
    reflog.read_exact_at(&mut tail, offset).is_ok() && tail == *PUSH_MESSAGE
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
    modified_ns(&git_dir.join("HEAD")).is_some_and(|written_ns| written_ns < nanoseconds(start))
}

fn nanoseconds(time: Timestamp) -> i64 {
    i64::try_from(time.as_nanosecond()).unwrap_or(i64::MAX)
}

/// A value and reflog position for each ref. A ref that has none is captured from the start of its reflog.
pub(crate) type Cursors = BTreeMap<Vec<u8>, (ObjectId, Position)>;

/// The valid lines of a ref's reflog, oldest first. Empty if it is missing or unreadable.
pub(super) fn logged_updates(git_dir: &Path, name: &[u8], kind: gix::hash::Kind) -> Vec<(Update, Position)> {
    let log = open_file(&log_path(git_dir, name)).and_then(|file| Log::read(&file, None, kind)).unwrap_or(Log::EMPTY);
    log.lines.into_iter().filter_map(|line| Some((line.update?, line.place))).collect()
}
