//! Detects a capture that keeps crashing the process, so that it can be suspended. Blocking.
//!
//! A running capture holds a lock on a marker file in the storage, and a crash leaves the file behind. Its length counts
//! the captures that started since the last progress. It is never synced, because it only has to outlive the process.
//!
//! A crash also interrupts innocent captures. After [`SUSPECT_CRASHES`], a capture therefore runs apart from the startup
//! and from other suspects, where an unrelated crash is unlikely to hit it again.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FlockOperation, Mode, OFlags, flock};
use uuid::Uuid;

use super::refs::open_file;

const SUSPECT_CRASHES: u64 = 2;
/// The pause before a suspect's capture.
pub(super) const SUSPECT_DELAY: Duration = Duration::from_secs(1);
/// This many consecutive crashes suspend the capture.
const CRASHES_MAX: u64 = 5;
/// The time until a suspended capture is retried, after its first, second and further suspensions.
const RETRY_AFTER: [Duration; 3] = [Duration::from_mins(10), Duration::from_hours(1), Duration::from_hours(24)];

/// What earlier crashes mean for the next capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    Suspect,
    Suspended { crashes: u64 },
}

/// The marker of one repository.
#[derive(Clone)]
pub(super) struct Marker(PathBuf);

impl Marker {
    pub(super) fn of(storage_root: &Path, repository_id: Uuid) -> Self {
        Self(storage_root.join(format!(".capture-{repository_id}")))
    }

    pub(super) fn suspicion(&self) -> Suspicion {
        let Ok(file) = fs::symlink_metadata(&self.0) else { return Suspicion::None };
        // A time in the future must not suspend the capture until then.
        let age = file.modified().ok().and_then(|time| time.elapsed().ok()).unwrap_or(Duration::MAX);
        let is_running = file.len() >= CRASHES_MAX && self.is_locked();
        judge(file.len() - u64::from(is_running), age)
    }

    fn is_locked(&self) -> bool {
        open_file(&self.0).is_ok_and(|file| flock(&file, FlockOperation::NonBlockingLockShared).is_err())
    }

    /// Counts a crash in advance. Returns `None` if another process holds the marker or it cannot be written: the capture
    /// then runs unobserved.
    pub(super) fn begin(&self) -> Option<Attempt> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let open = || rustix::fs::open(&self.0, flags, Mode::from_raw_mode(0o644)).map(File::from);
        let begin = || -> io::Result<Option<Attempt>> {
            // A command that ran as root may have left the file.
            let file = open().or_else(|error| fs::remove_file(&self.0).map_err(|_| error).and_then(|()| open()))?;
            flock(&file, FlockOperation::NonBlockingLockExclusive)?;
            let metadata = file.metadata()?;
            if metadata.nlink() == 0 {
                return Ok(None);
            }
            file.set_len(metadata.len() + 1)?;
            Ok(Some(Attempt { path: self.0.clone(), file, crashes: metadata.len() }))
        };
        begin().inspect_err(|error| tracing::debug!(%error, "cannot mark the capture as running")).ok()?
    }
}

/// A running capture. Dropping it withdraws the crash that was counted in advance.
pub(super) struct Attempt {
    path: PathBuf,
    file: File,
    /// Earlier crashes that still count.
    crashes: u64,
}

impl Attempt {
    /// Forgets the earlier crashes, because the capture has committed events or finished.
    pub(super) fn note_progress(&mut self) {
        if std::mem::take(&mut self.crashes) > 0 {
            // On failure the count stays too high, and only until the drop.
            let _ = self.file.set_len(1);
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let withdrawn = if self.crashes == 0 { fs::remove_file(&self.path) } else { self.file.set_len(self.crashes) };
        if let Err(error) = withdrawn {
            tracing::debug!(%error, "cannot mark the capture as ended");
        }
    }
}

fn judge(crashes: u64, age: Duration) -> Suspicion {
    let suspension = crashes
        .checked_sub(CRASHES_MAX)
        .and_then(|retries| RETRY_AFTER.into_iter().take(usize::try_from(retries).ok()?.saturating_add(1)).next_back());
    match suspension {
        Some(suspension) if age < suspension => Suspicion::Suspended { crashes },
        _ if crashes >= SUSPECT_CRASHES => Suspicion::Suspect,
        _ => Suspicion::None,
    }
}
