//! The periodic tasks that run the monitor, and delete expired alerts.

use std::time::Duration;

use surehook_core::config::file::{AlertsConfig, Config};
use surehook_core::model::alerts::message::{Origin, render};
use surehook_outbox::Wake;
use surehook_outbox::maintenance::retention::RetentionSettings;
use surehook_runtime::supervision::liveness::LoopLiveness;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, OnStop, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};

use super::monitor;
use super::sql::{outages, pages};

/// Runs the monitor at intervals.
pub struct AlertingTask {
    pub origin: Origin,
    pub database: Database,
    pub wake: Wake,
    pub config: AlertsConfig,
    pub beat: LoopLiveness,
}

impl AlertingTask {
    fn interval(&self) -> Duration {
        Duration::from_secs(self.config.every_s.max(1))
    }
}

impl PeriodicTask for AlertingTask {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        let every = self.interval();
        TaskSpec {
            on_stall: OnStall::ExportIterationAge(self.beat.clone()),
            on_stop: OnStop::Finish,
            ..TaskSpec::new("alerting", every, "cannot check for alerts")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        outages::record_check(&self.database.session().await?, self.interval()).await?;
        let origin = &self.origin;
        let queued = monitor::check(&self.database, &self.config, origin, |page| render(page, origin)).await?;
        if queued > 0 {
            self.wake.wake();
        }
        Ok(NextRun::AfterInterval)
    }
}

/// The retention does not compete with the work that a start has to catch up on.
const FIRST_DELAY_MAX: Duration = Duration::from_secs(60);

/// Deletes the alerts and pages that resolved before the retention period.
pub struct AlertRetention {
    database: Database,
    retention: RetentionSettings,
    retry_after: Duration,
}

impl AlertRetention {
    pub fn new(database: &Database, config: &Config, retry_after: Duration) -> Self {
        Self { database: database.clone(), retention: config.retention(), retry_after }
    }
}

impl PeriodicTask for AlertRetention {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "retention",
            first_delay: Some(self.retention.every.min(FIRST_DELAY_MAX)),
            retry_after: self.retry_after,
            ..TaskSpec::new("alert_retention", self.retention.every, "cannot delete expired alerts")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let has_more = pages::prune(&self.database.session().await?, self.retention.published_days.into()).await?;
        Ok(if has_more { NextRun::Now } else { NextRun::AfterInterval })
    }
}
