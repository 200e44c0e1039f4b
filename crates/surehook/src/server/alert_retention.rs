//! The task that deletes the alerts and pages that resolved before the retention period.

use std::time::Duration;

use surehook_outbox::internal::periodic::{LoopProgress, NextRun, PeriodicTask, TaskSpec};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::alerts::pages;

use super::loops::{ProcessContext, RETRY_AFTER};

/// It does not compete with the work that a start has to catch up on.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(60);

pub(super) struct AlertRetention {
    database: Database,
    every: Duration,
    retention_days: i32,
}

impl AlertRetention {
    pub(super) fn new(context: &ProcessContext) -> Self {
        let retention = context.config.retention();
        Self {
            database: context.database.clone(),
            every: retention.every,
            retention_days: retention.published_days.into(),
        }
    }
}

impl PeriodicTask for AlertRetention {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "retention",
            first_delay: Some(self.every.min(FIRST_DELAY_MAX)),
            retry_after: RETRY_AFTER,
            ..TaskSpec::new("alert_retention", self.every, "cannot delete expired alerts")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let has_more = pages::prune(&self.database.session().await?, self.retention_days).await?;
        Ok(if has_more { NextRun::Now } else { NextRun::AfterInterval })
    }
}
