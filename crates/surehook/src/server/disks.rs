//! Knows which disks of watched and imported repositories are hung, so that work on them does not delay other work.
//!
//! A thread that waits for a hung disk cannot be cancelled, so a directory has at most one test at a time.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_capture::repository::write_test::test_disk;
use surehook_core::config::timings::Timings;
use surehook_store::repositories::watches::WriteFailure;

/// No new work starts below a directory whose test has run for this long.
const AVOID_AFTER: Duration = Duration::from_secs(5);
/// The interval at which tasks look at a test or a capture that has not finished.
pub(super) const POLL_EVERY: Duration = Duration::from_secs(1);

/// The start of the running test of each directory. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Disks(Arc<Mutex<HashMap<PathBuf, Instant>>>);

/// Removes its entry from [`Disks`] when it is dropped.
struct RunningTest(Disks, PathBuf);

/// The time for which a task has watched something wait. A suspension of the process or of the task adds almost nothing.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObservedTime {
    pub(super) total: Duration,
    observed_at: Instant,
}

impl Disks {
    /// Tests a directory, after any earlier test of it has ended. The test continues if this is cancelled.
    pub(super) async fn test(&self, directory: &Path, storage_root: &Path) -> Result<(), WriteFailure> {
        let running = loop {
            if let Some(running) = self.register(directory) {
                break running;
            }
            tokio::time::sleep(POLL_EVERY).await;
        };
        let storage_root = storage_root.to_owned();
        let test = move || {
            let running = running;
            test_disk(&running.1, &storage_root)
        };
        // It fails only at shutdown.
        surehook_core::blocking::run(test).await.unwrap_or(Ok(()))
    }

    /// Whether work on `path` would probably wait for its disk.
    pub(super) fn is_hung(&self, path: &Path) -> bool {
        self.is_hung_for(path, AVOID_AFTER)
    }

    /// Completes when the disk of `path` has been hung for long enough to give up work on it.
    pub(super) async fn until_stalled(&self, path: &Path) {
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            if self.is_hung_for(path, Timings::get().disk_stall.max(AVOID_AFTER)) {
                return;
            }
        }
    }

    fn is_hung_for(&self, path: &Path, duration: Duration) -> bool {
        self.0.lock().iter().any(|(directory, started)| started.elapsed() >= duration && path.starts_with(directory))
    }

    fn register(&self, directory: &Path) -> Option<RunningTest> {
        let mut tests = self.0.lock();
        if tests.contains_key(directory) {
            return None;
        }
        tests.insert(directory.to_owned(), Instant::now());
        Some(RunningTest(self.clone(), directory.to_owned()))
    }
}

impl Drop for RunningTest {
    fn drop(&mut self) {
        let Self(Disks(tests), directory) = self;
        tests.lock().remove(directory);
    }
}

impl ObservedTime {
    /// A longer gap between two observations counts as this long.
    const GAP_MAX: Duration = Duration::from_secs(3);

    pub(super) fn new(now: Instant) -> Self {
        Self { total: Duration::ZERO, observed_at: now }
    }

    pub(super) fn observe(&mut self, now: Instant) {
        self.total += (now - self.observed_at).min(Self::GAP_MAX);
        self.observed_at = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspension_does_not_count_as_waiting() {
        let start = Instant::now();
        let mut time = ObservedTime::new(start);
        for second in [1, 2, 3600, 3601] {
            time.observe(start + Duration::from_secs(second));
        }
        assert_eq!(time.total, Duration::from_secs(6));
    }

    #[test]
    fn a_directory_has_one_test_at_a_time_which_covers_the_paths_below_it() {
        let disks = Disks::default();
        let watch = Path::new("/srv/git");
        let running = disks.register(watch).unwrap();
        assert!(disks.register(watch).is_none());
        assert!(disks.is_hung_for(Path::new("/srv/git/app.git"), Duration::ZERO));
        assert!(!disks.is_hung_for(Path::new("/srv/gitea/app.git"), Duration::ZERO));
        drop(running);
        assert!(!disks.is_hung_for(watch, Duration::ZERO));
    }
}
