//! The tasks that check build deadlines, and read statuses from forges. They are separate, so that a slow forge delays
//! no other deadline. A health check notices if either keeps failing.

use std::time::Duration;

use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::conditions::HAS_BUILD_DEADLINES;
use uuid::Uuid;

use super::checker::Checker;
use super::forge::read_forges;

const EVERY: Duration = Duration::from_secs(2);
/// An iteration starts no read after ten seconds, but one read can take many pages of a slow forge.
const READS_OVERDUE_AFTER: Duration = Duration::from_secs(1800);

pub struct DeadlineChecks {
    checker: Checker,
    has_deadlines: Condition,
}

pub struct ForgeStatusReads {
    database: Database,
    storage_id: Uuid,
}

impl DeadlineChecks {
    pub fn new(database: &Database, storage_id: Uuid, retention_days: u16) -> Self {
        Self {
            checker: Checker::new(database.clone(), storage_id, retention_days),
            has_deadlines: Condition::new(database, &HAS_BUILD_DEADLINES),
        }
    }
}

impl PeriodicTask for DeadlineChecks {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec { on_failure: OnFailure::LogOnly, ..TaskSpec::new("builds", EVERY, "cannot check build deadlines") }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        self.checker.run_once().await?;
        Ok(NextRun::AfterInterval)
    }

    fn precondition(&self) -> Option<Condition> {
        self.checker.is_idle().then(|| self.has_deadlines.clone())
    }
}

impl ForgeStatusReads {
    pub fn new(database: &Database, storage_id: Uuid) -> Self {
        Self { database: database.clone(), storage_id }
    }
}

impl PeriodicTask for ForgeStatusReads {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "builds",
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(READS_OVERDUE_AFTER),
            ..TaskSpec::new("forge_statuses", EVERY, "cannot store statuses from forges")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        read_forges(&self.database, self.storage_id).await?;
        Ok(NextRun::AfterInterval)
    }

    fn precondition(&self) -> Option<Condition> {
        Some(Condition::new(&self.database, &HAS_BUILD_DEADLINES))
    }
}
