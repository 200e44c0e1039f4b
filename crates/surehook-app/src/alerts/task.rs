//! The task that runs the monitor.

use std::time::Duration;

use surehook_core::config::file::AlertsConfig;
use surehook_core::model::alerts::message::{Origin, render};
use surehook_outbox::Wake;
use surehook_runtime::supervision::liveness::LoopLiveness;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, OnStop, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};

use super::monitor::{self, WatchSettings};
use super::sql::outages;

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
        let settings = WatchSettings {
            oldest_pending_s: self.config.oldest_pending_s,
            worker_stuck_s: self.config.worker_stuck_s,
            drift_quiet_s: self.config.drift_quiet_s,
            mute: self.config.mute.clone(),
        };
        let origin = &self.origin;
        let watched = monitor::check(&self.database, &settings, origin, |page| render(page, origin)).await?;
        if watched.told > 0 {
            self.wake.wake();
        }
        Ok(NextRun::AfterInterval)
    }
}
