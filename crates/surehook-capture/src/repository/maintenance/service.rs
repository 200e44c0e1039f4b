//! The task that runs maintenance passes.

use std::time::Duration;

use surehook_runtime::DatabaseError;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec};

use super::Maintenance;

/// The limit for one repository, apart from its maintenance tasks. It is never aborted.
const OVERDUE_AFTER: Duration = Duration::from_mins(10);

/// Runs a pass of [`Maintenance`] at intervals. A pass is safe to cancel at any point.
pub struct MaintenanceService {
    pub maintenance: Maintenance,
    pub every: Duration,
}

impl PeriodicTask for MaintenanceService {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "upkeep",
            // A pass fails only if the repositories cannot be listed, which the scan reports.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(OVERDUE_AFTER),
            ..TaskSpec::new("maintenance", self.every, "cannot start repository maintenance")
        }
    }

    async fn run_once(&mut self, progress: &LoopProgress) -> Result<NextRun, DatabaseError> {
        self.maintenance.maintain_all(progress).await?;
        Ok(NextRun::AfterInterval)
    }
}
