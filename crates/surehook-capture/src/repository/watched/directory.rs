//! Recognizes a directory across renames and mounts. Blocking and read-only.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use surehook_store::repositories::watches::Member;

/// The state of a repository's last known directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum DirectoryStatus {
    Present,
    /// It was deleted or moved from a directory that is still there, alone or with its parents.
    Removed,
    /// This directory is missing, unreadable or replaced, as after unmounting a volume.
    Unreachable(PathBuf),
}

/// Survives a rename or remount, but not a copy. The birth time distinguishes directories that reuse an inode.
pub(super) fn id(directory: &Metadata) -> i64 {
    let born = directory.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    (directory.ino() ^ born.as_nanos() as u64).cast_signed()
}

/// The ids of `path` and of its parents on the same volume, up to `root`.
pub(super) fn ids(path: &Path, root: &Path) -> io::Result<Vec<i64>> {
    let within_root = path.ancestors().take_while(|ancestor| ancestor.starts_with(root));
    let directories = within_root.map(fs::metadata).collect::<io::Result<Vec<_>>>()?;
    Ok(directories.iter().take_while(|directory| directory.dev() == directories[0].dev()).map(id).collect())
}

pub(super) fn locate(member: &Member) -> DirectoryStatus {
    let mut suspect = member.path.as_path();
    let mut devices = Vec::new();
    for (depth, (path, expected)) in member.path.ancestors().zip(&member.directory_ids).enumerate() {
        suspect = path;
        match (fs::metadata(path).map(|found| (id(&found) == *expected, found.dev())), depth) {
            (Ok((true, _)), 0) => return DirectoryStatus::Present,
            // A parent that is now on another device is a mount, and hides the original.
            (Ok((true, device)), _) if devices.iter().all(|other| *other == device) => return DirectoryStatus::Removed,
            (Ok((false, _)), 0) => {}
            (Ok((false, device)), _) => devices.push(device),
            (Err(error), _) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            _ => break,
        }
    }
    DirectoryStatus::Unreachable(suspect.to_owned())
}

/// The canonical form of a path, in which a directory may since have been replaced by a link.
pub fn resolve(path: &Path) -> PathBuf {
    path.canonicalize().unwrap_or_else(|_| path.to_owned())
}

/// Whether the file changed within `period`. Unlike the modification time, a copy cannot preserve this time.
pub(super) fn changed_within(path: &Path, period: Duration) -> bool {
    fs::symlink_metadata(path).is_ok_and(|file| {
        let changed = Duration::new(file.ctime().cast_unsigned(), file.ctime_nsec().try_into().unwrap_or(0));
        UNIX_EPOCH.elapsed().unwrap_or_default().abs_diff(changed) < period
    })
}

/// Whether anything at or below `path` changed within `period`.
pub(super) fn tree_changed_within(path: &Path, period: Duration) -> bool {
    let entries = || fs::read_dir(path).into_iter().flatten().flatten();
    let has_changed = |path: PathBuf| {
        if path.is_symlink() { changed_within(&path, period) } else { tree_changed_within(&path, period) }
    };
    changed_within(path, period) || entries().any(|entry| has_changed(entry.path()))
}
