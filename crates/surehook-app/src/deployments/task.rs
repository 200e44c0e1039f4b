//! The task that decides which update each deploy hook may get. A worker or a new status wakes it.

use std::time::Duration;

use surehook_outbox::Wake;
use surehook_outbox::worker::wake::ScheduleChanges;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::decider::decide_due;
use super::sql::HAS_OPEN_DEPLOYMENTS;

const EVERY: Duration = Duration::from_millis(500);

pub struct Deployments {
    database: Database,
    storage_id: Uuid,
    changes: ScheduleChanges,
}

impl Deployments {
    pub fn new(database: &Database, storage_id: Uuid, wake: &Wake) -> Self {
        Self { database: database.clone(), storage_id, changes: ScheduleChanges::of(wake) }
    }
}

impl PeriodicTask for Deployments {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec::new("deployments", EVERY, "cannot decide about deployments")
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let has_more = decide_due(&self.database, self.storage_id).await?;
        Ok(if has_more { NextRun::Now } else { NextRun::AfterInterval })
    }

    async fn wake_up(&mut self) {
        self.changes.changed().await;
    }

    fn precondition(&self) -> Option<Condition> {
        Some(Condition::new(&self.database, &HAS_OPEN_DEPLOYMENTS))
    }
}
