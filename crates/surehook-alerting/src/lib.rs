//! A check finds a *problem*, which is stored as an *alert* and sent in one or more *pages*. The [`monitor`] sends pages
//! through the outbox, the [`watchdog`] sends them directly, and one planner decides for both.
//!
//! `planner/` compares the causes and members of the open problems with the pages that were sent, and decides which
//! pages to open, combine and resolve. `follow_ups` reports single builds to the chat, and `stale_pages` spares a
//! repaired chat or pager the pages that have ended. Core's `model/alerts/message` renders all messages.
//!
//! This crate is internal to surehook. The compatibility promise does not cover it, and any release can change it.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![expect(missing_docs, reason = "an item here is public for the crates above, not for users")]

mod delivery_text;
mod follow_ups;
pub mod heartbeat;
pub mod loops;
pub mod members;
pub mod monitor;
mod pages;
mod planner;
pub mod restarts;
mod stale_pages;
pub mod watchdog;

use std::time::Duration;

use surehook_core::config::file::AlertsConfig;
use surehook_core::model::alerts::message::{Origin, render};
use surehook_outbox::internal::periodic::{LoopProgress, NextRun, OnStall, OnStop, PeriodicTask, TaskSpec};
use surehook_outbox::supervision::liveness::LoopLiveness;
use surehook_outbox::{Database, DatabaseError, Wake};
use surehook_store::alerts::outages;

use self::monitor::WatchSettings;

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
