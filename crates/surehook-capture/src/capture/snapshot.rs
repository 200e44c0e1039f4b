//! Reads each ref consistently with its reflog, and derives its uncaptured updates. Blocking and read-only.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};
use surehook_git::scope::RefScope;
use surehook_store::repositories::cursors::REF_NAME_BYTES_MAX;

use super::markers::{derive_marked, is_marked};
use super::reflog::{self, Log, Position};
use super::refs::{self, RefState, Refs, absent_is_none};
use super::transitions::{
    Cursor, Derived, Disappearance, Evidence, Transition, derive, derive_symbolic, judge_disappearance,
};

/// The most attempts to read a ref that keeps changing.
const ROUNDS_MAX: usize = 8;
/// Reflogs that one capture keeps open at a time.
const OPEN_LOGS_MAX: u64 = 4096;

/// The differences between the refs on disk and their cursors.
#[derive(Debug, Default)]
pub struct Found {
    /// The uncaptured updates of each ref.
    pub chains: BTreeMap<Vec<u8>, Vec<Transition>>,
    /// New positions for unchanged refs whose reflog was rewritten.
    pub moved: BTreeMap<Vec<u8>, Position>,
    /// A description of each unreadable ref or directory. These refs are skipped.
    pub unknown: Vec<String>,
    /// The number of refs that changed while they were read, and must be read again.
    pub unsettled: usize,
    /// The error, if the refs cannot be read at all.
    pub unreadable: Option<String>,
    /// Whether so many refs are gone that an operator must confirm it.
    pub disappearance: Option<Disappearance>,
}

/// The path of a ref's reflog.
pub fn log_path(git_dir: &Path, name: &[u8]) -> PathBuf {
    git_dir.join("logs").join(OsStr::from_bytes(name))
}

/// Derives the uncaptured updates of every ref. `deletions` are the refs that a push asked to delete. The caller
/// verifies the repository's identity before and after.
pub fn scan(
    git_dir: &Path,
    kind: gix::hash::Kind,
    cursors: &BTreeMap<Vec<u8>, Cursor>,
    deletions: &BTreeSet<Vec<u8>>,
) -> Found {
    scan_within(git_dir, kind, RefScope::All, cursors, deletions)
}

/// Like [`scan`], for the refs in `scope`.
pub(super) fn scan_within(
    git_dir: &Path,
    kind: gix::hash::Kind,
    scope: RefScope,
    cursors: &BTreeMap<Vec<u8>, Cursor>,
    deletions: &BTreeSet<Vec<u8>>,
) -> Found {
    let all = Refs::read(git_dir, kind);
    if let Some(reason) = all.doubt_of_all() {
        return Found { unreadable: Some(reason.to_owned()), ..Found::default() };
    }
    let found = Found { unknown: all.doubts().map(str::to_owned).collect(), ..Found::default() };
    let names = all.names().chain(cursors.keys().map(Vec::as_slice).filter(|name| !all.contains(name)));
    let states = names.filter(|name| scope.includes(name)).map(|name| (name, all.state(name)));
    compare(git_dir, kind, scope, states, cursors, deletions, found)
}

/// Like [`scan_within`], for only these refs.
pub(super) fn scan_refs(
    git_dir: &Path,
    kind: gix::hash::Kind,
    scope: RefScope,
    names: &[Vec<u8>],
    cursors: &BTreeMap<Vec<u8>, Cursor>,
    deletions: &BTreeSet<Vec<u8>>,
) -> Found {
    let states = refs::read_some(git_dir, kind, names.iter().map(Vec::as_slice).filter(|name| scope.includes(name)));
    compare(git_dir, kind, scope, states.into_iter(), cursors, deletions, Found::default())
}

/// Adds the differences between these refs and their cursors to `found`.
fn compare<'a>(
    git_dir: &Path,
    kind: gix::hash::Kind,
    scope: RefScope,
    states: impl Iterator<Item = (&'a [u8], RefState)>,
    cursors: &BTreeMap<Vec<u8>, Cursor>,
    deletions: &BTreeSet<Vec<u8>>,
    mut found: Found,
) -> Found {
    // Only the refs that differ from their cursors need their reflogs read.
    let mut candidates: Vec<&[u8]> = Vec::new();
    for (name, state) in states {
        let cursor = cursors.get(name);
        if cursor.is_none() && name.len() > REF_NAME_BYTES_MAX {
            let begins = String::from_utf8_lossy(&name[..60]);
            found.unknown.push(format!("{begins}…: its name is longer than {REF_NAME_BYTES_MAX} bytes"));
            continue;
        }
        match state {
            RefState::Unknown(reason) => found.unknown.push(reason),
            RefState::Absent | RefState::Symbolic if cursor.is_none() => {}
            state => {
                let cursor = cursor.copied().unwrap_or_else(|| Cursor::new(kind));
                if !matches_cursor(git_dir, name, &cursor, &state) {
                    candidates.push(name);
                }
            }
        }
    }

    for (name, settled) in settle(git_dir, kind, &candidates, cursors, &mut found) {
        let cursor = cursors.get(name).copied().unwrap_or_else(|| Cursor::new(kind));
        match settled.derive(&cursor) {
            Ok(derived) => keep(&mut found, name, derived),
            Err(reason) => found.unknown.push(reason.to_owned()),
        }
    }

    // Before `confirm`: if the refs are restored while it runs, it drops only some of the deletions.
    found.disappearance = mass_disappearance(git_dir, kind, scope, cursors, deletions, &found);
    confirm(git_dir, kind, &mut found);

    found.unknown.sort();
    found.unknown.dedup();
    found
}

/// Checks whether the unrequested deletions in `found` are part of a mass disappearance.
fn mass_disappearance(
    git_dir: &Path,
    kind: gix::hash::Kind,
    scope: RefScope,
    cursors: &BTreeMap<Vec<u8>, Cursor>,
    deletions: &BTreeSet<Vec<u8>>,
    found: &Found,
) -> Option<Disappearance> {
    // An imported repository that joins a watch keeps the cursors of refs that are no longer read.
    let known =
        cursors.iter().filter(|(name, cursor)| scope.includes(name) && !cursor.value.is_null() && !is_marked(cursor));
    let expected = known.clone().map(|(name, _)| name.as_slice()).filter(|name| !deletions.contains(*name));
    let is_gone = |name: &&[u8]| {
        found.chains.get(*name).and_then(|chain| chain.last()).is_some_and(|update| update.after.is_null())
    };
    let (gone, remaining): (Vec<_>, Vec<_>) = expected.partition(is_gone);
    if gone.is_empty() {
        return None;
    }
    // Refs are read one by one, so the others may have been read just before they disappeared too.
    let also_gone = refs::read_some(git_dir, kind, remaining).into_values().filter(|state| *state == RefState::Absent);
    let disappearance = judge_disappearance(known.count(), gone.len() + also_gone.count());
    (disappearance != Disappearance::Ordinary).then_some(disappearance)
}

/// The current value and reflog position of every ref, except symbolic refs.
pub fn baseline(git_dir: &Path, kind: gix::hash::Kind) -> Result<BTreeMap<Vec<u8>, (gix::ObjectId, Position)>, String> {
    let all = Refs::read(git_dir, kind);
    let mut found = Found::default();
    let names: Vec<&[u8]> = all.names().filter(|name| name.len() <= REF_NAME_BYTES_MAX).collect();
    let none = BTreeMap::new();
    let mut baseline = BTreeMap::new();

    for (name, settled) in settle(git_dir, kind, &names, &none, &mut found) {
        match settled.state {
            RefState::Value(value) => {
                let position = super::transitions::baseline_position(value, &settled.log);
                baseline.insert(name.to_vec(), (value, position));
            }
            RefState::Unknown(reason) => return Err(reason),
            RefState::Absent | RefState::Symbolic => {}
        }
    }

    // A ref that is missing from the baseline would later look like a creation, so any doubt fails it.
    if let Some(reason) = all.doubts().next().map(str::to_owned).or(found.unknown.pop()) {
        return Err(reason);
    }
    match found.unsettled {
        0 => Ok(baseline),
        count => Err(format!("{count} refs keep changing; retry when no push is in progress")),
    }
}

/// Returns the first of `names` that has updates beyond its cursor, or that cannot be read.
pub(super) fn first_uncaptured(
    git_dir: &Path,
    kind: gix::hash::Kind,
    names: &[Vec<u8>],
    cursors: &BTreeMap<Vec<u8>, Cursor>,
) -> Option<Vec<u8>> {
    let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
    let settled = settle(git_dir, kind, &names, cursors, &mut Found::default());
    let is_captured = |name: &[u8]| {
        let cursor = cursors.get(name).copied().unwrap_or_else(|| Cursor::new(kind));
        settled.get(name).is_some_and(|read| read.derive(&cursor).is_ok_and(|derived| derived.transitions.is_empty()))
    };
    names.into_iter().find(|name| !is_captured(name)).map(<[u8]>::to_vec)
}

/// The value and the whole reflog of each of `names` that can be read. The value of an absent ref is zeros.
pub(super) fn histories<'a>(
    git_dir: &Path,
    kind: gix::hash::Kind,
    names: &[&'a [u8]],
) -> impl Iterator<Item = (&'a [u8], gix::ObjectId, Log)> + use<'a> {
    let settled = settle(git_dir, kind, names, &BTreeMap::new(), &mut Found::default());
    settled.into_iter().filter_map(move |(name, Settled { state, log })| match state {
        RefState::Value(value) => Some((name, value, log)),
        RefState::Absent => Some((name, kind.null(), log)),
        RefState::Symbolic | RefState::Unknown(_) => None,
    })
}

/// Whether both the value and the reflog of a ref still match its cursor.
fn matches_cursor(git_dir: &Path, name: &[u8], cursor: &Cursor, state: &RefState) -> bool {
    let same_value = match state {
        RefState::Value(value) => *value == cursor.value,
        RefState::Absent | RefState::Symbolic => cursor.value.is_null(),
        RefState::Unknown(_) => true,
    };
    let Some(position) = cursor.place.filter(|_| same_value) else { return false };
    match open_log(git_dir, name) {
        Ok(None) => position == Position::START,
        Ok(Some((file, stamp))) => {
            reflog::is_fully_captured(&file, stamp.bytes, &position, cursor.value.kind()).is_ok_and(|captured| captured)
        }
        Err(_) => false,
    }
}

struct Settled {
    state: RefState,
    log: Log,
}

impl Settled {
    /// Fails with the reason if the ref is unreadable.
    fn derive(&self, cursor: &Cursor) -> Result<Derived, &str> {
        let derive = if is_marked(cursor) { derive_marked } else { derive };
        match &self.state {
            RefState::Value(value) => Ok(derive(cursor, *value, &self.log)),
            RefState::Absent => Ok(derive(cursor, cursor.value.kind().null(), &self.log)),
            RefState::Symbolic => Ok(derive_symbolic(cursor, &self.log)),
            RefState::Unknown(reason) => Err(reason),
        }
    }
}

/// A reflog that was read. The file stays open so that a new reflog cannot reuse its inode and pass for it.
struct OpenLog {
    log: Log,
    file: Option<(File, Stamp)>,
}

impl OpenLog {
    fn is_current(&self, git_dir: &Path, name: &[u8]) -> bool {
        log_stamp(git_dir, name) == Ok(self.file.as_ref().map(|(_, stamp)| *stamp))
    }
}

/// Identifies one version of a reflog file.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp {
    device: u64,
    inode: u64,
    bytes: u64,
}

/// Reads each reflog, then its ref, and retries if the reflog changed meanwhile. Otherwise a push back to an earlier
/// value would appear complete between writing its line and renaming the ref.
fn settle<'a>(
    git_dir: &Path,
    kind: gix::hash::Kind,
    names: &[&'a [u8]],
    cursors: &BTreeMap<Vec<u8>, Cursor>,
    found: &mut Found,
) -> BTreeMap<&'a [u8], Settled> {
    let mut settled = BTreeMap::new();

    // Packed refs are resolved in batches: each batch reads packed-refs once, and keeps its reflogs open meanwhile.
    let files_max = (getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 16).clamp(1, OPEN_LOGS_MAX);
    let mut open: Vec<&[u8]> = names.to_vec();
    for _ in 0..ROUNDS_MAX {
        if open.is_empty() {
            break;
        }

        // A ref whose reflog changed while it was read gets another round.
        let mut packed_only = Vec::new();
        let mut again: Vec<&[u8]> = Vec::new();
        let mut finish = |name: &'a [u8], read: OpenLog, state: RefState| {
            if read.is_current(git_dir, name) {
                settled.insert(name, Settled { state, log: read.log });
            } else {
                again.push(name);
            }
        };

        let mut remaining = open.into_iter().peekable();
        while remaining.peek().is_some() {
            // Read each reflog before its ref. A loose ref is finished at once.
            let mut files = 0;
            while files < files_max
                && let Some(name) = remaining.next()
            {
                let position = cursors.get(name).map_or(Some(Position::START), |cursor| cursor.place);
                match read_log(git_dir, kind, name, position) {
                    Err(error) => found.unknown.push(format!("{}: {error}", log_path(git_dir, name).display())),
                    Ok(read) => match refs::read_loose(git_dir, kind, name) {
                        RefState::Absent => {
                            files += u64::from(read.file.is_some());
                            packed_only.push((name, read));
                        }
                        state => finish(name, read, state),
                    },
                }
            }

            // The others share one read of packed-refs.
            let mut states = refs::read_some(git_dir, kind, packed_only.iter().map(|(name, _)| *name));
            for (name, read) in packed_only.drain(..) {
                finish(name, read, states.remove(name).unwrap_or(RefState::Absent));
            }
        }
        open = again;
    }

    found.unsettled += open.len();
    settled
}

fn keep(found: &mut Found, name: &[u8], derived: Derived) {
    if !derived.transitions.is_empty() {
        found.chains.insert(name.to_vec(), derived.transitions);
    } else if let Some(position) = derived.moved {
        found.moved.insert(name.to_vec(), position);
    }
}

/// Rereads the refs with an update that is not in the reflog, and drops those whose value has changed.
fn confirm(git_dir: &Path, kind: gix::hash::Kind, found: &mut Found) {
    let unexplained: Vec<Vec<u8>> = found
        .chains
        .iter()
        .filter(|(_, chain)| chain.iter().any(|update| update.evidence == Evidence::Unexplained))
        .map(|(name, _)| name.clone())
        .collect();

    let states = refs::read_some(git_dir, kind, unexplained.iter().map(Vec::as_slice));
    for name in &unexplained {
        let captured = found.chains.get(name).and_then(|chain| chain.last()).map(|update| update.after);
        let confirmed = match states.get(name.as_slice()) {
            Some(RefState::Value(value)) => captured == Some(*value),
            Some(RefState::Absent | RefState::Symbolic) => captured.is_some_and(|value| value.is_null()),
            Some(RefState::Unknown(_)) | None => false,
        };
        if !confirmed {
            found.chains.remove(name);
            found.unsettled += 1;
        }
    }
}

fn read_log(git_dir: &Path, kind: gix::hash::Kind, name: &[u8], position: Option<Position>) -> io::Result<OpenLog> {
    let file = open_log(git_dir, name)?;
    let log = file.as_ref().map_or(Ok(Log::EMPTY), |(file, _)| Log::read(file, position, kind))?;
    Ok(OpenLog { log, file })
}

fn open_log(git_dir: &Path, name: &[u8]) -> io::Result<Option<(File, Stamp)>> {
    match absent_is_none(refs::open_file(&log_path(git_dir, name)))? {
        None => Ok(None),
        Some(file) => {
            let metadata = file.metadata()?;
            Ok(metadata.is_file().then(|| (file, stamp(&metadata))))
        }
    }
}

fn log_stamp(git_dir: &Path, name: &[u8]) -> Result<Option<Stamp>, io::ErrorKind> {
    let metadata = absent_is_none(std::fs::metadata(log_path(git_dir, name))).map_err(|error| error.kind())?;
    Ok(metadata.filter(std::fs::Metadata::is_file).map(|metadata| stamp(&metadata)))
}

fn stamp(metadata: &std::fs::Metadata) -> Stamp {
    Stamp { device: metadata.dev(), inode: metadata.ino(), bytes: metadata.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refs_outside_the_scope_do_not_hide_a_mass_disappearance() {
        let git_dir = tempfile::tempdir().unwrap();
        let kind = gix::hash::Kind::Sha1;
        std::fs::create_dir_all(git_dir.path().join("refs/heads")).unwrap();
        let cursor = Cursor { value: gix::ObjectId::from_bytes_or_panic(&[1; 20]), ..Cursor::new(kind) };
        let names = (0..20).flat_map(|number| [format!("refs/heads/{number}"), format!("refs/pull/{number}/head")]);
        let cursors: BTreeMap<_, _> = names.map(|name| (name.into_bytes(), cursor)).collect();
        let found = scan_within(git_dir.path(), kind, RefScope::BranchesAndTags, &cursors, &BTreeSet::new());
        assert_eq!(found.disappearance, Some(Disappearance::Mass { known: 20, gone: 20 }));
    }

    /// Writes loose branches, and returns cursors that match them.
    fn captured_branches(git_dir: &Path, count: usize) -> BTreeMap<Vec<u8>, Cursor> {
        std::fs::create_dir_all(git_dir.join("refs/heads")).unwrap();
        let value = gix::ObjectId::from_bytes_or_panic(&[1; 20]);
        let write = |number| {
            let name = format!("refs/heads/{number}");
            std::fs::write(git_dir.join(&name), format!("{value}\n")).unwrap();
            (name.into_bytes(), Cursor { value, ..Cursor::new(value.kind()) })
        };
        (0..count).map(write).collect()
    }

    #[test]
    fn a_disappearance_includes_refs_that_were_read_just_before_it() {
        let git_dir = tempfile::tempdir().unwrap();
        let kind = gix::hash::Kind::Sha1;
        let cursors = captured_branches(git_dir.path(), 24);
        std::fs::remove_dir_all(git_dir.path().join("refs/heads")).unwrap();
        let classify = |already_read, pushed_deletions| {
            let states = cursors.iter().enumerate().map(|(index, (name, cursor))| {
                (name.as_slice(), if index < already_read { RefState::Value(cursor.value) } else { RefState::Absent })
            });
            let deletions = cursors.keys().take(pushed_deletions).cloned().collect();
            compare(git_dir.path(), kind, RefScope::All, states, &cursors, &deletions, Found::default()).disappearance
        };
        for already_read in (0..24).rev() {
            assert_eq!(classify(already_read, 0), Some(Disappearance::Mass { known: 24, gone: 24 }), "{already_read}");
            assert_eq!(classify(already_read, 12), None, "{already_read}");
        }
    }

    #[test]
    fn moving_all_refs_out_or_back_during_a_read_deletes_none() {
        let git_dir = tempfile::tempdir().unwrap();
        let kind = gix::hash::Kind::Sha1;
        let cursors = captured_branches(git_dir.path(), 200);
        let heads = git_dir.path().join("refs/heads");
        let moved = git_dir.path().join("moved");
        let read = || scan(git_dir.path(), kind, &cursors, &BTreeSet::new());
        let mut escaped = Vec::new();
        for percent in (0..100).step_by(4) {
            for (direction, from, to) in [("out", &heads, &moved), ("back", &moved, &heads)] {
                // The timing only spreads the renames over the read. The result must not depend on it.
                let started = std::time::Instant::now();
                read();
                let delay = started.elapsed() * percent / 100;
                let found = std::thread::scope(|scope| {
                    let reader = scope.spawn(read);
                    std::thread::sleep(delay);
                    std::fs::rename(from, to).unwrap();
                    reader.join().unwrap()
                });
                if found.disappearance.is_none() && !found.chains.is_empty() {
                    escaped.push((direction, found.chains.len()));
                }
            }
        }
        assert_eq!(escaped, []);
    }

    /// On ext4 and XFS a new file usually gets the inode that was freed last.
    #[test]
    fn a_recreated_reflog_of_the_same_length_is_detected() {
        let git_dir = tempfile::tempdir().unwrap();
        let git_dir = git_dir.path();
        let name = b"refs/heads/main";
        let path = log_path(git_dir, name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        let create = |id: u8| std::fs::write(&path, format!("{:040} {id:040} A <a@x> 1 +0000\n", 0)).unwrap();
        create(1);
        for id in 2..20 {
            let read = read_log(git_dir, gix::hash::Kind::Sha1, name, None).unwrap();
            assert!(read.is_current(git_dir, name));
            std::fs::remove_file(&path).unwrap();
            create(id);
            assert!(!read.is_current(git_dir, name));
        }
    }
}
