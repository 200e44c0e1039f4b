//! Removes the lock files and quarantine directories that killed Git processes leave in a hosted repository.
//!
//! The exclusive repository lock proves that no push through surehook is running. Other Git processes ignore that lock,
//! so `/proc` is searched too. A file that is unchanged across a search that finds no process is stale.
//!
//! A process of another account that cannot be inspected is ignored, unless it is named like Git. It can therefore lose
//! a lock, as can a process in another container.

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_core::blocking;
use surehook_core::files::if_exists;
use tokio::time::Instant;

use super::lock::{self, Locked};
use super::presence::{self, Presence};

/// The age at which a ref lock is stale if the process search is inconclusive. Git holds such locks only briefly.
const LOCK_AGE: Duration = Duration::from_secs(60);
/// The same for a quarantine, in which a slow upload may pause.
const QUARANTINE_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// How long to wait for the exclusive lock.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(500);
const RETRY_EVERY: Duration = Duration::from_millis(20);
/// How long a push waits for a lock file to be released or proven stale.
pub const PUSH_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between process searches, in which pushes can take the repository lock.
const SEARCH_EVERY: Duration = Duration::from_millis(100);
/// The most directory entries to examine under `refs/`.
const ENTRIES_MAX: usize = 1_000_000;
/// Directories in which a git keeps the objects of a push until it is accepted; the second name is that of git before 2.35.
const QUARANTINES: [&str; 2] = ["tmp_objdir-incoming-", "incoming-"];

/// The outcome of a cleanup.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Cleaned {
    /// Removed.
    pub removed: Vec<PathBuf>,
    /// Kept, because it may be in use.
    pub kept: Vec<PathBuf>,
}

/// A temporary file or directory of Git's.
#[derive(Debug)]
struct Leftover {
    path: PathBuf,
    found: Metadata,
    age_min: Duration,
}

/// Removes stale files from a hosted repository, and logs each.
///
/// # Errors
/// The repository cannot be read or locked.
pub async fn clean(repository: &Path) -> io::Result<Cleaned> {
    let path = repository.to_path_buf();
    let found = blocking::run(move || find(&path)).await??;
    if found.is_empty() {
        return Ok(Cleaned::default());
    }
    // Every running push has a quarantine directory. It blocks no other push, so it is not worth waiting for.
    let has_locks = found.iter().any(|leftover| !leftover.found.is_dir());
    let deadline = Instant::now() + if has_locks { LOCK_WAIT_MAX } else { Duration::ZERO };
    loop {
        match lock::exclusive_now(repository)? {
            Locked::Held(exclusive) => {
                let path = repository.to_path_buf();
                return blocking::run(move || clean_alone(&path, &exclusive)).await?;
            }
            // The files may belong to a running push.
            Locked::Busy if Instant::now() >= deadline => {
                let kept = found.into_iter().map(|leftover| leftover.path).collect();
                return Ok(Cleaned { removed: Vec::new(), kept });
            }
            Locked::Busy => tokio::time::sleep(RETRY_EVERY).await,
        }
    }
}

/// Repeats [`clean`] for up to `wait_max` while a lock file that existed at the start remains.
///
/// One attempt can keep a stale lock because of a passing condition: another cleanup holds the repository lock, or a
/// process is just exiting. A running Git process soon releases its locks, which also ends the wait.
pub async fn clean_for_push(repository: &Path, wait_max: Duration) -> io::Result<Cleaned> {
    let path = repository.to_path_buf();
    let deadline = Instant::now() + wait_max;
    let mut locks = blocking::run(move || find(&path)).await??;
    if locks.is_empty() {
        return Ok(Cleaned::default());
    }
    locks.retain(|leftover| !leftover.found.is_dir());
    let mut removed = Vec::new();
    loop {
        let cleaned = clean(repository).await?;
        removed.extend(cleaned.removed);
        locks = blocking::run(move || locks.into_iter().filter(is_same).collect()).await?;
        if locks.is_empty() || Instant::now() >= deadline {
            return Ok(Cleaned { removed, kept: cleaned.kept });
        }
        tokio::time::sleep(SEARCH_EVERY).await;
    }
}

/// Like [`clean`], for a caller that holds the exclusive lock already. Blocking.
///
/// # Errors
/// As [`clean`].
pub fn clean_alone(repository: &Path, _exclusive: &OwnedFd) -> io::Result<Cleaned> {
    remove_unused(repository, find(repository)?)
}

/// The caller holds the exclusive lock.
fn remove_unused(repository: &Path, found: Vec<Leftover>) -> io::Result<Cleaned> {
    let mut cleaned = Cleaned::default();
    if found.is_empty() {
        return Ok(cleaned);
    }
    let presence = presence::scan(repository);
    for leftover in found {
        let is_unused = match presence {
            Presence::Nobody => true,
            Presence::Unknown | Presence::Somebody => is_older(&leftover.path, leftover.age_min),
            Presence::Git => false,
        };
        if is_unused && is_same(&leftover) && remove(&leftover)? {
            tracing::info!(path = %leftover.path.display(), "removed a stale file left by a killed Git process");
            cleaned.removed.push(leftover.path);
        } else {
            cleaned.kept.push(leftover.path);
        }
    }
    Ok(cleaned)
}

/// Removes partially written packs and objects, and the `.keep` files of killed transfers. It lists every object
/// directory, so a push does not call it. Blocking.
///
/// # Errors
/// As [`clean`].
pub fn clean_temporary(repository: &Path, _exclusive: &OwnedFd) -> io::Result<Cleaned> {
    let objects = repository.join("objects");
    let mut found = Vec::new();
    for directory in
        entries(&objects)?.into_iter().filter(|entry| entry.file_name().len() == 2).map(|entry| entry.path())
    {
        found.extend(entries(&directory)?.into_iter().filter(|entry| is_named(entry, &["tmp_obj_"])));
    }
    let is_mark = |entry: &fs::DirEntry| {
        entry.path().extension().is_some_and(|end| end == "keep")
            && fs::read(entry.path())
                .is_ok_and(|text| text.starts_with(b"receive-pack ") || text.starts_with(b"fetch-pack "))
    };
    let packs = entries(&objects.join("pack"))?;
    found.extend(packs.into_iter().filter(|entry| is_named(entry, &["tmp_", ".tmp-"]) || is_mark(entry)));
    let left = found.into_iter().map(|entry| entry.path()).filter_map(|path| {
        let found = fs::symlink_metadata(&path).ok()?;
        Some(Leftover { path, found, age_min: QUARANTINE_AGE })
    });
    remove_unused(repository, left.collect())
}

/// Lists the lock files of refs, packed-refs, HEAD and the shallow list.
///
/// # Errors
/// A directory cannot be read.
pub fn ref_locks(repository: &Path) -> io::Result<Vec<PathBuf>> {
    let mut locks: Vec<PathBuf> = ["HEAD.lock", "packed-refs.lock", "packed-refs.new", "shallow.lock"]
        .iter()
        .map(|name| repository.join(name))
        .filter(|path| path.is_file())
        .collect();
    let mut directories = vec![repository.join("refs")];
    let mut entries_left = ENTRIES_MAX;
    while let Some(directory) = directories.pop() {
        for entry in entries(&directory)? {
            entries_left = entries_left.saturating_sub(1);
            if entries_left == 0 {
                return Ok(locks);
            }
            let kind = entry.file_type()?;
            if kind.is_dir() {
                directories.push(entry.path());
            } else if kind.is_file() && entry.file_name().as_encoded_bytes().ends_with(b".lock") {
                locks.push(entry.path());
            }
        }
    }
    locks.sort();
    Ok(locks)
}

/// Whether `path` and everything below it were last modified more than `age` ago.
pub fn is_older(path: &Path, age: Duration) -> bool {
    // A timestamp in the future counts as recent.
    let old = |path: &Path| {
        fs::symlink_metadata(path)
            .and_then(|found| found.modified())
            .is_ok_and(|modified| modified.elapsed().is_ok_and(|passed| passed > age))
    };
    old(path) && (!path.is_dir() || entries(path).is_ok_and(|all| all.iter().all(|entry| is_older(&entry.path(), age))))
}

fn find(repository: &Path) -> io::Result<Vec<Leftover>> {
    let locks = ref_locks(repository)?.into_iter().map(|path| (path, LOCK_AGE));
    let objects = entries(&repository.join("objects"))?;
    let quarantines =
        objects.into_iter().filter(|entry| is_named(entry, &QUARANTINES)).map(|entry| (entry.path(), QUARANTINE_AGE));
    let leftover = |(path, age_min): (PathBuf, Duration)| {
        let found = fs::symlink_metadata(&path).ok()?;
        Some(Leftover { path, found, age_min })
    };
    Ok(locks.chain(quarantines).filter_map(leftover).collect())
}

fn is_named(entry: &fs::DirEntry, prefixes: &[&str]) -> bool {
    entry.file_name().to_str().is_some_and(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
}

fn is_same(leftover: &Leftover) -> bool {
    let identity = |found: &Metadata| (found.dev(), found.ino(), found.ctime(), found.ctime_nsec());
    fs::symlink_metadata(&leftover.path).is_ok_and(|now| identity(&now) == identity(&leftover.found))
}

fn remove(leftover: &Leftover) -> io::Result<bool> {
    let removed =
        if leftover.found.is_dir() { fs::remove_dir_all(&leftover.path) } else { fs::remove_file(&leftover.path) };
    Ok(if_exists(removed)?.is_some())
}

/// Lists a directory. A missing one is empty, because Git removes empty directories under `refs/`.
fn entries(directory: &Path) -> io::Result<Vec<fs::DirEntry>> {
    if_exists(fs::read_dir(directory))?.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repository() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for name in ["refs/heads/team", "objects/tmp_objdir-incoming-abc/pack", "objects/incoming-xyz", "objects/pack"]
        {
            fs::create_dir_all(directory.path().join(name)).unwrap();
        }
        for name in [
            "refs/heads/team/main.lock",
            "refs/heads/main",
            "packed-refs.lock",
            "packed-refs.new",
            "HEAD.lock",
            "config.lock",
        ] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        directory
    }

    fn held(repository: &Path) -> OwnedFd {
        match lock::exclusive_now(repository).unwrap() {
            Locked::Held(exclusive) => exclusive,
            Locked::Busy => panic!("nobody else is here"),
        }
    }

    #[test]
    fn only_old_leftovers_are_removed() {
        let directory = repository();
        let path = directory.path();
        assert_eq!(find(path).unwrap().len(), 6);
        // Without root, the process search may be inconclusive, and then only old files are removed.
        for leftover in find(path).unwrap() {
            fs::File::open(leftover.path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        fs::File::open(path.join("objects/tmp_objdir-incoming-abc/pack"))
            .unwrap()
            .set_modified(std::time::UNIX_EPOCH)
            .unwrap();
        let exclusive = held(path);
        assert_eq!(clean_alone(path, &exclusive).unwrap().removed.len(), 6);
        assert!(path.join("refs/heads/main").exists() && path.join("config.lock").exists());
        assert!(find(path).unwrap().is_empty());
    }

    /// Checks that a push outlasts `end_obstacle`, which comes too late for a single attempt, and then removes the locks.
    async fn assert_push_waits(path: &Path, end_obstacle: impl FnOnce()) {
        // Without root, the process search may be inconclusive, and then only old files are removed.
        for lock in ref_locks(path).unwrap() {
            fs::File::open(lock).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        }
        clean_for_push(path, Duration::ZERO).await.unwrap();
        assert_eq!(ref_locks(path).unwrap().len(), 4);
        let mut cleaning = std::pin::pin!(clean_for_push(path, Duration::from_secs(600)));
        assert!(tokio::time::timeout(2 * LOCK_WAIT_MAX, cleaning.as_mut()).await.is_err());
        end_obstacle();
        cleaning.await.unwrap();
        assert_eq!(ref_locks(path).unwrap(), Vec::<PathBuf>::new());
    }

    #[tokio::test]
    async fn a_push_waits_for_another_cleanup() {
        let directory = repository();
        let other_cleanup = held(directory.path());
        assert_push_waits(directory.path(), || drop(other_cleanup)).await;
    }

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the search needs a real Git process")]
    async fn a_push_waits_for_a_git_process_to_exit() {
        let directory = repository();
        let mut command = std::process::Command::new("git");
        command.arg("stripspace").current_dir(directory.path()).stdin(std::process::Stdio::piped());
        let mut git = command.spawn().unwrap();
        // The new process gets its name slightly after `spawn` returns.
        while presence::scan(directory.path()) != Presence::Git {
            assert!(git.try_wait().unwrap().is_none());
        }
        assert_push_waits(directory.path(), || assert!(git.wait().unwrap().success())).await;
    }

    #[tokio::test]
    async fn nothing_is_removed_during_a_push() {
        let directory = repository();
        let push = lock::shared(directory.path(), Duration::ZERO).await.unwrap();
        let cleaned = clean(directory.path()).await.unwrap();
        assert!(cleaned.removed.is_empty() && cleaned.kept.len() == 6);
        drop(push);
        assert!(clean(&directory.path().join("none")).await.unwrap() == Cleaned::default());
    }
}
