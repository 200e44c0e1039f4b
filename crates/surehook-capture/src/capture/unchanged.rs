//! Fingerprints a repository from file metadata, so that a scan can skip it while it is idle. Blocking.
//!
//! Every ref update changes the size, inode or timestamps of a file or directory. Timestamps are coarse, so a
//! fingerprint taken just after a change is not trusted, and a full capture runs periodically in any case.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use surehook_core::files::if_exists;
use uuid::Uuid;

/// Coarser than the times of any usual file system.
const RACY: Duration = Duration::from_secs(2);
/// The most consecutive scans that skip a repository.
const SKIPS_MAX: u32 = 15;

/// A fingerprint of a repository's ref files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    digest: [u8; 32],
    /// Nothing changed in the last moments before it was taken.
    settled: bool,
}

/// The repository's sequence number and epoch in the database. A change there also forces a capture.
pub type Row = (i64, Uuid);

#[derive(Clone, Copy, Debug)]
struct Remembered {
    fingerprint: Fingerprint,
    row: Row,
    skips: u32,
}

/// The fingerprints of repositories whose last capture found nothing.
#[derive(Debug, Default)]
pub struct Unchanged(Mutex<HashMap<Uuid, Remembered>>);

impl Unchanged {
    /// Whether the scan can skip this repository.
    pub fn spares(&self, repository_id: Uuid, fingerprint: &Fingerprint, row: Row) -> bool {
        let mut all = self.0.lock();
        match all.get_mut(&repository_id) {
            Some(known) if known.fingerprint == *fingerprint && known.row == row && known.skips < SKIPS_MAX => {
                known.skips += 1;
                true
            }
            _ => false,
        }
    }

    /// Records that a full capture, started after `print` was taken, found nothing.
    pub fn remember(&self, repository_id: Uuid, fingerprint: Fingerprint, row: Row) {
        let mut all = self.0.lock();
        if fingerprint.settled {
            all.insert(repository_id, Remembered { fingerprint, row, skips: 0 });
        } else {
            all.remove(&repository_id);
        }
    }

    /// Discards the fingerprint, so that the next scan captures the repository.
    pub fn forget(&self, repository_id: Uuid) {
        self.0.lock().remove(&repository_id);
    }
}

/// Takes a fingerprint. On an error, run a full capture, which reports the cause.
pub fn fingerprint(git_dir: &Path) -> io::Result<Fingerprint> {
    let mut fingerprinter = Fingerprinter { hasher: Sha256::new(), newest: SystemTime::UNIX_EPOCH };
    fingerprinter.add(b".", &fs::metadata(git_dir)?);
    // The config contains the repository's id.
    for name in ["config", "HEAD"] {
        fingerprinter.add(name.as_bytes(), &fs::symlink_metadata(git_dir.join(name))?);
    }
    if let Some(found) = if_exists(fs::symlink_metadata(git_dir.join("packed-refs")))? {
        fingerprinter.add(b"packed-refs", &found);
    }
    fingerprinter.directory(&git_dir.join("refs"))?;
    if_exists(fingerprinter.directory(&git_dir.join("logs")))?;
    // A timestamp in the future counts as recent.
    let settled = fingerprinter.newest.elapsed().is_ok_and(|passed| passed > RACY);
    Ok(Fingerprint { digest: fingerprinter.hasher.finalize().into(), settled })
}

struct Fingerprinter {
    hasher: Sha256,
    newest: SystemTime,
}

impl Fingerprinter {
    fn directory(&mut self, directory: &Path) -> io::Result<()> {
        // The directory comes first, so that an entry added during the listing invalidates the fingerprint.
        self.add(b"/", &fs::metadata(directory)?);
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let found = entry.metadata()?;
            self.add(entry.file_name().as_bytes(), &found);
            if found.is_symlink() && entry.path().is_dir() {
                return Err(io::Error::other("symbolic link to a directory"));
            }
            if found.is_dir() {
                self.directory(&entry.path())?;
            }
        }
        self.hasher.update([0]);
        Ok(())
    }

    fn add(&mut self, name: &[u8], found: &Metadata) {
        self.hasher.update((name.len() as u64).to_le_bytes());
        self.hasher.update(name);
        let fields = [
            found.dev(),
            found.ino(),
            found.len(),
            found.mtime().cast_unsigned(),
            found.mtime_nsec().cast_unsigned(),
            found.ctime().cast_unsigned(),
            found.ctime_nsec().cast_unsigned(),
        ];
        self.hasher.update(fields.map(u64::to_le_bytes).as_flattened());
        for (seconds, nanos) in [(found.mtime(), found.mtime_nsec()), (found.ctime(), found.ctime_nsec())] {
            let since = Duration::new(u64::try_from(seconds).unwrap_or(0), u32::try_from(nanos).unwrap_or(0));
            self.newest = self.newest.max(SystemTime::UNIX_EPOCH + since);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn repository() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("refs/heads")).unwrap();
        fs::create_dir_all(directory.path().join("logs/refs/heads")).unwrap();
        for name in ["config", "HEAD", "refs/heads/main", "logs/refs/heads/main"] {
            fs::write(directory.path().join(name), "x").unwrap();
        }
        directory
    }

    #[test]
    fn every_ref_change_alters_the_fingerprint() {
        let directory = repository();
        let path = directory.path();
        let mut last = fingerprint(path).unwrap();
        assert!(!last.settled, "written just now");
        assert_eq!(fingerprint(path).unwrap(), last);
        let changes: [&dyn Fn() -> io::Result<()>; 6] = [
            &|| fs::write(path.join("logs/refs/heads/main"), "xy"),
            &|| fs::write(path.join("refs/heads/new"), "x"),
            &|| fs::write(path.join("packed-refs"), "x"),
            &|| fs::rename(path.join("refs/heads/new"), path.join("refs/heads/main")),
            &|| fs::remove_file(path.join("logs/refs/heads/main")),
            &|| fs::remove_dir_all(path.join("logs")),
        ];
        for (index, change) in changes.iter().enumerate() {
            change().unwrap();
            let now = fingerprint(path).unwrap();
            assert_ne!(now.digest, last.digest, "change {index}");
            last = now;
        }
        fs::remove_dir_all(path.join("refs")).unwrap();
        assert!(fingerprint(path).is_err());
    }

    #[test]
    fn only_settled_repositories_are_skipped_and_not_forever() {
        let unchanged = Unchanged::default();
        let id = Uuid::from_u128(1);
        let row = (7, Uuid::from_u128(2));
        let fingerprint = Fingerprint { digest: [1; 32], settled: true };
        assert!(!unchanged.spares(id, &fingerprint, row));
        unchanged.remember(id, Fingerprint { settled: false, ..fingerprint }, row);
        assert!(!unchanged.spares(id, &fingerprint, row));
        unchanged.remember(id, fingerprint, row);
        assert!(!unchanged.spares(id, &Fingerprint { digest: [2; 32], ..fingerprint }, row));
        assert!(
            !unchanged.spares(id, &fingerprint, (8, row.1)),
            "the database was restored, or another process captured"
        );
        assert!((0..SKIPS_MAX).all(|_| unchanged.spares(id, &fingerprint, row)));
        assert!(!unchanged.spares(id, &fingerprint, row), "a full capture is due");
        unchanged.remember(id, fingerprint, row);
        unchanged.forget(id);
        assert!(!unchanged.spares(id, &fingerprint, row));
    }
}
