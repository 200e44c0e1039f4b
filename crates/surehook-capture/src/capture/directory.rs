//! The repository's directory: verifies its identity, stores the high-water mark and syncs refs to disk. Blocking.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::LazyLock;
use std::time::UNIX_EPOCH;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use surehook_core::files::Version;
use surehook_core::model::alerts::problem::Cause;
pub use surehook_core::model::repositories::cursor::HighWater;
use uuid::Uuid;

use super::refs::{open_file, ref_path};
use super::snapshot::log_path;

/// The file that holds the last committed sequence number, which reveals a restored database.
pub const HIGH_WATER_FILE: &str = "surehook-highwater";
/// In an object directory, the list of the others from which it borrows objects.
const ALTERNATES_FILE: &str = "info/alternates";
/// Disks write this many bytes atomically. PostgreSQL relies on the same for its control file.
pub(super) const SECTOR_BYTES: usize = 512;
/// Above this number of files, one `syncfs` is cheaper than an `fsync` for each.
const SYNC_EACH_MAX: usize = 64;
const MARK_READS_MAX: usize = 4;
/// The most versions to remember, at about 50 bytes each.
const SYNCED_MAX: usize = 100_000;

/// The versions of files and directories that are on disk, together with the directory entries that lead to them.
static SYNCED: LazyLock<Mutex<HashSet<Version>>> = LazyLock::new(Mutex::default);
/// The versions of `config` and `HEAD` with which each repository was last verified.
static VERIFIED: LazyLock<Mutex<HashMap<Uuid, [Version; 2]>>> = LazyLock::new(Mutex::default);

/// Opens the repository at `git_dir` and verifies its id. The error describes the mismatch.
///
/// User and system Git configuration and replacement objects are ignored.
pub fn open(git_dir: &Path, repository_id: Uuid) -> Result<gix::Repository, String> {
    let shown = git_dir.display();
    match std::fs::metadata(git_dir) {
        Ok(metadata) if metadata.is_dir() => {}
        Ok(_) => return Err(format!("{shown} is not a directory")),
        Err(error) => return Err(format!("cannot access {shown}: {error}")),
    }
    check_file_types(git_dir)?;

    let repository = surehook_git::open_options()
        .config_overrides(["core.useReplaceRefs=false"])
        .open(git_dir)
        .map_err(|error| {
            match std::env::current_dir() {
                Ok(_) => format!("{shown} is not a readable repository: {error}"),
                // gix needs it even for an absolute path.
                Err(_) => format!(
                    "cannot open {shown}: the working directory of this process is gone; restart it in another one"
                ),
            }
        })?;

    check_alternates(&repository).map_err(|error| format!("cannot read the alternates of {shown}: {error}"))?;

    // Capture reads the files of refs itself.
    if let Some(other) = repository.config_snapshot().string("extensions.refStorage").filter(|kind| *kind != "files") {
        let command = surehook_git::imported::migrate_refs_command(git_dir);
        return Err(format!(
            "{shown} uses the {other} ref format, which is not supported; convert it as its owner: {command}"
        ));
    }
    if !git_dir.join("refs").is_dir() {
        return Err(format!("{shown} has no refs directory"));
    }

    // The refs of another repository at this path would look like updates.
    let id = repository.config_snapshot().string("surehook.repositoryId").map(|id| id.to_string());
    match id.as_deref().map(Uuid::parse_str) {
        Some(Ok(id)) if id == repository_id => Ok(repository),
        Some(_) => Err(format!(
            "{shown} is another repository: its surehook.repositoryId is {}, not {repository_id}",
            id.unwrap_or_default()
        )),
        None => Err(format!("{shown} has no surehook.repositoryId in its config")),
    }
}

/// Why the repository at `git_dir` is unavailable. Unspecified if it can be opened.
pub(super) fn diagnose(git_dir: &Path, repository_id: Uuid) -> Cause {
    if let Err(error) = std::fs::read_dir(git_dir) {
        return Cause::of_error(&error);
    }
    for name in ["HEAD", "config", "refs", "objects"] {
        if let Err(error) = rustix::fs::access(git_dir.join(name), rustix::fs::Access::READ_OK) {
            return if error == rustix::io::Errno::NOENT {
                Cause::Corrupt
            } else {
                Cause::of_error(&io::Error::from(error))
            };
        }
    }
    let opened = check_file_types(git_dir).ok().and_then(|()| surehook_git::open_options().open(git_dir).ok());
    let Some(repository) = opened else { return Cause::Corrupt };
    let id = repository.config_snapshot().string("surehook.repositoryId").map(|id| id.to_string());
    if id.and_then(|id| id.parse().ok()) == Some(repository_id) { Cause::Unspecified } else { Cause::Replaced }
}

/// Checks what [`open`] checks, but does not parse files that have not changed since they last passed.
pub fn verify(git_dir: &Path, repository_id: Uuid) -> Result<(), String> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let versions = ["config", "HEAD"].map(|name| Version::at(&git_dir.join(name), now));
    let is_known = !versions.contains(&Version::Unknown) && VERIFIED.lock().get(&repository_id) == Some(&versions);
    if is_known && ["refs", "objects"].iter().all(|name| git_dir.join(name).is_dir()) {
        return check_file_types(git_dir);
    }
    open(git_dir, repository_id)?;
    VERIFIED.lock().insert(repository_id, versions);
    Ok(())
}

/// Reading a named pipe would block forever.
fn check_file_types(git_dir: &Path) -> Result<(), String> {
    let is_other = |name: &str| std::fs::metadata(git_dir.join(name)).is_ok_and(|found| !found.is_file());
    match ["HEAD", "config", "packed-refs", HIGH_WATER_FILE].into_iter().find(|name| is_other(name)) {
        Some(name) => Err(format!("{}/{name} is not a regular file", git_dir.display())),
        None => Ok(()),
    }
}

/// gix skips an alternate that it cannot access, and the webhooks would then lack its commits. One that is gone is
/// ignored, as in Git, because a repack may have copied its objects.
fn check_alternates(repository: &gix::Repository) -> io::Result<()> {
    let store = repository.objects.store_ref();
    let own = store.path().to_owned();
    if !own.join(ALTERNATES_FILE).exists() {
        return Ok(());
    }

    for objects in store.alternate_db_paths().map_err(io::Error::other)?.into_iter().chain([own]) {
        let Ok(listed) = std::fs::read(objects.join(ALTERNATES_FILE)) else { continue };
        for alternate in gix::odb::alternate::parse(&listed).map_err(io::Error::other)? {
            objects.join(alternate).try_exists()?;
        }
    }
    Ok(())
}

/// The branch that HEAD names, as bytes.
pub fn default_branch(git_dir: &Path) -> Option<Vec<u8>> {
    let head = std::fs::read(git_dir.join("HEAD")).ok()?;
    head.strip_prefix(b"ref:")?.trim_ascii().strip_prefix(b"refs/heads/").map(<[u8]>::to_vec)
}

/// Reads the high-water mark. Returns `None` if it is missing or unreadable.
pub fn read_high_water(git_dir: &Path) -> Option<HighWater> {
    let read = || std::fs::read_to_string(git_dir.join(HIGH_WATER_FILE)).ok();
    // A read can overlap with another process's write, so two must agree.
    let text = (0..MARK_READS_MAX).find_map(|_| read().filter(|first| read().as_ref() == Some(first)))?;
    let (sequence, epoch) = text.trim_end().split_once(' ')?;
    Some(HighWater { sequence: sequence.parse().ok()?, epoch: epoch.parse().ok()? })
}

/// Writes the high-water mark atomically and durably. Within an epoch it never decreases.
pub fn write_high_water(git_dir: &Path, mark: HighWater) -> io::Result<()> {
    if read_high_water(git_dir).is_some_and(|stored| stored.epoch == mark.epoch && stored.sequence >= mark.sequence) {
        return Ok(());
    }
    write_durably(git_dir, HIGH_WATER_FILE, format!("{} {}\n", mark.sequence, mark.epoch).as_bytes())
}

/// Replaces a file of the repository atomically and syncs it to disk.
pub(super) fn write_durably(git_dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    // Overwriting one sector takes a single flush. A rename takes two, each with a journal commit.
    let flags = OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    if content.len() <= SECTOR_BYTES
        && let Ok(mut file) = rustix::fs::open(git_dir.join(name), flags, Mode::empty()).map(File::from)
        && file.metadata().is_ok_and(|old| old.is_file() && old.nlink() == 1 && old.len() == content.len() as u64)
    {
        file.write_all(content)?;
        return file.sync_data();
    }
    let mut file = tempfile::Builder::new().prefix(name).tempfile_in(git_dir)?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    file.persist(git_dir.join(name)).map_err(|error| error.error)?;
    File::open(git_dir)?.sync_all()
}

/// Syncs these refs, their reflogs and their directories, so that a power failure cannot leave them behind the
/// database. Skips the files and directories that have not changed since this process synced them.
pub fn sync_refs<'a>(git_dir: &Path, names: impl Iterator<Item = &'a [u8]>) -> io::Result<()> {
    // The files of each ref and reflog, and the directories above them.
    let mut paths = BTreeSet::from([git_dir.join("packed-refs")]);
    let mut lacks_ref = false;
    for name in names {
        lacks_ref = lacks_ref || !ref_path(git_dir, name).is_file();
        for path in [ref_path(git_dir, name), log_path(git_dir, name)] {
            paths.extend(path.ancestors().take_while(|path| *path != git_dir).map(Path::to_path_buf));
        }
    }

    // With many files, one sync of the whole file system is faster.
    if paths.len() >= SYNC_EACH_MAX {
        return rustix::fs::syncfs(File::open(git_dir)?).map_err(io::Error::from);
    }

    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let mut changed = Vec::from_iter(paths.iter().map(|path| (path.as_path(), Version::at(path, now))));
    changed.retain(|(_, version)| *version != Version::Missing && !SYNCED.lock().contains(version));

    // Locking HEAD changes the top directory with every push, but only its entries for refs and reflogs matter.
    let needs_top = lacks_ref || changed.iter().any(|(path, _)| path.parent() == Some(git_dir));
    for path in changed.iter().map(|(path, _)| *path).chain(needs_top.then_some(git_dir)) {
        match open_file(path) {
            Ok(file) => file.sync_all()?,
            // An imported repository may have directories that we can traverse but not open.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(error) => return Err(error),
        }
    }

    // Remember these versions, so that the next push skips those that it does not change.
    let mut synced = SYNCED.lock();
    if synced.len() >= SYNCED_MAX {
        synced.clear();
    }
    synced.extend(changed.into_iter().map(|(_, version)| version).filter(|version| *version != Version::Unknown));
    Ok(())
}

#[cfg(test)]
mod tests {
    use surehook_testkit::git::Sandbox;

    use super::*;

    #[tokio::test]
    async fn an_object_is_found_right_after_a_repack_has_moved_it() {
        let git = Sandbox::new();
        let work = git.init("work").await;
        let id = gix::ObjectId::from_hex(work.commit("file", "text").await.as_bytes()).unwrap();
        let repository = surehook_git::open_options().open(work.path().join(".git")).unwrap();
        assert!(repository.has_object(id).unwrap());

        work.ok(["repack", "-a", "-d", "-q"]).await;
        assert!(repository.has_object(id).unwrap());
    }

    #[test]
    fn the_high_water_mark_never_falls_within_an_epoch() {
        let directory = tempfile::tempdir().unwrap();
        let epoch = Uuid::from_u128(1);
        assert_eq!(read_high_water(directory.path()), None);
        for (sequence, epoch, expected) in
            [(7, epoch, 7), (5, epoch, 7), (8, epoch, 8), (10, epoch, 10), (2, Uuid::from_u128(2), 2)]
        {
            write_high_water(directory.path(), HighWater { sequence, epoch }).unwrap();
            assert_eq!(read_high_water(directory.path()), Some(HighWater { sequence: expected, epoch }));
        }
        std::fs::write(directory.path().join(HIGH_WATER_FILE), "garbage").unwrap();
        assert_eq!(read_high_water(directory.path()), None);
    }

    #[test]
    fn syncing_tolerates_missing_refs() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(directory.path().join("refs/heads")).unwrap();
        let few: Vec<Vec<u8>> = (0..3).map(|n| format!("refs/heads/a/{n}").into_bytes()).collect();
        let many: Vec<Vec<u8>> = (0..100).map(|n| format!("refs/heads/{n}").into_bytes()).collect();
        for names in [few, many] {
            sync_refs(directory.path(), names.iter().map(Vec::as_slice)).unwrap();
        }
    }
}
