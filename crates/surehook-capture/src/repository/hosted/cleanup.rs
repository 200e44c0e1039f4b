//! The task that rolls back interrupted moves, and erases expired repositories and unused mirrors.

use std::time::Duration;

use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec};

use super::{HostingError, Storage};

/// Erasing many large repositories on a network file system can take hours.
const OVERDUE_AFTER: Duration = Duration::from_secs(12 * 3600);

/// Cleans up a storage at intervals.
pub struct StorageCleanup {
    pub storage: Storage,
    pub every: Duration,
}

impl PeriodicTask for StorageCleanup {
    type Error = HostingError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "upkeep",
            // An unavailable storage, a full disk and inaccessible files have their own alerts.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(OVERDUE_AFTER),
            ..TaskSpec::new("storage_cleanup", self.every, "storage maintenance failed")
        }
    }

    /// Every part runs even if an earlier one fails. The first error is returned.
    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, HostingError> {
        let recovered = self.storage.recover_moves().await;
        let erased = self.storage.erase_foreign_mirrors().await;
        let purged = self.storage.purge_expired().await;
        recovered.and(erased).and(purged)?;
        Ok(NextRun::AfterInterval)
    }
}
