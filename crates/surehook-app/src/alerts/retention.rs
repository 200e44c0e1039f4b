//! The task that deletes the alerts and pages that resolved before the retention period.

use std::time::Duration;

use surehook_core::config::file::Config;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};

use super::sql::pages;

/// It does not compete with the work that a start has to catch up on.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(60);

pub struct AlertRetention {
    database: Database,
    every: Duration,
    retry_after: Duration,
    retention_days: i32,
}

impl AlertRetention {
    pub fn new(database: &Database, config: &Config, retry_after: Duration) -> Self {
        let retention = config.retention();
        Self {
            database: database.clone(),
            every: retention.every,
            retry_after,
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
            retry_after: self.retry_after,
            ..TaskSpec::new("alert_retention", self.every, "cannot delete expired alerts")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let has_more = pages::prune(&self.database.session().await?, self.retention_days).await?;
        Ok(if has_more { NextRun::Now } else { NextRun::AfterInterval })
    }
}
