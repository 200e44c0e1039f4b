//! Starts the server's background loops, and restarts those that fail.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use surehook_app::App;
use surehook_app::expectations::Checker;
use surehook_capture::alerting;
use surehook_capture::alerting::loops::LoopHealth;
use surehook_capture::payload::alert::Origin;
use surehook_capture::repository::maintenance::{Maintenance, Preemption};
use surehook_capture::repository::remote::Poller;
use surehook_capture::routing::EventRouter;
use surehook_core::config::file::Config;
use surehook_core::telemetry::metrics::Metrics;
use surehook_outbox::admin::jobs::JobSettings;
use surehook_outbox::internal::run_jobs;
use surehook_outbox::supervision::loops::LoopProgress;
use surehook_outbox::{Database, Wake};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::follow::Follower;
use super::scan::Scan;

/// An iteration that takes longer than this is stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// Owns the background loops and their cancellation.
#[derive(Clone)]
pub(super) struct Supervisor {
    pub(super) health: LoopHealth,
    pub(super) tasks: TaskTracker,
    pub(super) stop: CancellationToken,
}

impl Supervisor {
    /// Runs a loop until shutdown. It is restarted if it fails, or reports no progress for `stall_timeout`.
    fn supervise<Run>(
        &self,
        name: &'static str,
        stall_timeout: Option<Duration>,
        start: impl Fn(LoopProgress, CancellationToken) -> Run + Send + Sync + 'static,
    ) where
        Run: Future<Output = ()> + Send + 'static,
    {
        let loops = self.health.loops.clone();
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            let start = |progress| start(progress, stop.clone());
            loops.keep(name, stall_timeout, stop.clone(), start).await;
        });
    }

    /// Starts the statistics, the alerts and the heartbeat, which every delivering process runs.
    pub(super) fn start_monitoring(&self, database: &Database, config: &Config, wake: &Wake, metrics: &Metrics) {
        let counted = database.clone();
        self.supervise("statistics", Some(STALL_TIMEOUT), move |progress, stop| {
            super::statistics::run(counted.clone(), progress, stop)
        });
        let watched = database.clone();
        let wake = wake.clone();
        let alerts = config.alerts.clone();
        let beat = self.health.liveness.of("watch");
        let health = self.health.clone();
        let node = surehook_core::config::node_name();
        let runbook_url = alerts.runbook_url.clone();
        let origin = Origin { node, runbook_url, public_url: config.public_url.clone() };
        self.supervise("alerting", None, move |_, stop| {
            let record = health.recorder("alerting");
            alerting::run_as(origin.clone(), watched.clone(), wake.clone(), alerts.clone(), beat.clone(), record, stop)
        });
        if !config.alerts.heartbeat_url.0.is_empty() {
            let alerts = config.alerts.clone();
            let health = self.health.clone();
            let metrics = metrics.clone();
            self.supervise("heartbeat_url", None, move |_, stop| {
                alerting::heartbeat::run(alerts.clone(), health.clone(), metrics.clone(), stop)
            });
        }
    }

    /// Starts the loop that runs the health checks.
    pub(super) fn start_health(&self, app: App, config: &Config) {
        let every = Duration::from_secs(config.alerts.every_s.max(1));
        let loops = self.health.clone();
        self.supervise("health", Some(STALL_TIMEOUT), move |progress, stop| {
            super::health::run(app.clone(), every, loops.clone(), progress, stop)
        });
    }

    /// Starts the loop that runs replays and backfills.
    pub(super) fn start_jobs(&self, database: &Database, wake: &Wake, settings: JobSettings) {
        let database = database.clone();
        let wake = wake.clone();
        let health = self.health.clone();
        self.supervise("jobs", None, move |_, stop| {
            run_jobs(
                database.clone(),
                wake.clone(),
                settings.clone(),
                Some(&EventRouter),
                health.recorder("jobs"),
                stop,
            )
        });
    }

    /// Starts the loop that checks the build deadlines of a storage's repositories.
    pub(super) fn start_build_checks(&self, database: &Database, storage_id: uuid::Uuid, config: &Config) {
        let database = database.clone();
        let retention_days = config.retention.published_days;
        self.supervise("builds", Some(STALL_TIMEOUT), move |progress, stop| {
            super::builds::run(Checker::new(database.clone(), storage_id, retention_days), progress, stop)
        });
    }

    /// Starts the loop that polls followed repositories.
    pub(super) fn start_following(&self, config: &Config, scan: &Scan, preemption: Preemption, metrics: &Metrics) {
        let Scan { storage, capturer, database, .. } = scan.clone();
        let alert_after = Duration::from_secs(config.follow.alert_after_s);
        let poller = Poller { storage, capturer, preemption, alert_after };
        let follower = Follower { database, poller, metrics: metrics.clone(), polls_max: config.follow.polls_max };
        self.supervise("follow", None, move |_, stop| follower.clone().run(stop));
    }

    /// Starts the loop that lists the repositories of forge connections.
    pub(super) fn start_listings(&self, app: App, config: &Config) {
        let alert_after = Duration::from_secs(config.follow.alert_after_s);
        self.supervise("forges", None, move |_, stop| super::forges::run(app.clone(), alert_after, stop));
    }

    /// Starts the loop that recovers the webhooks of forge connections.
    pub(super) fn start_recovery(&self, app: App, config: &Config) {
        let retention_days = config.retention.published_days;
        let health = self.health.clone();
        self.supervise("recovery", None, move |_, stop| {
            super::recovery::run(app.clone(), retention_days, health.recorder("recovery"), stop)
        });
    }

    /// Starts the repository loops. They have no stall timeout, because their duration depends on the repositories.
    pub(super) fn start_storage(&self, config: &Config, scan: Scan, maintenance: Maintenance) {
        let Scan { storage, capturer, database, .. } = scan.clone();
        let every = Duration::from_secs(config.scan.every_s);
        let watched = scan.clone();
        let health = self.health.clone();
        self.supervise("discovery", None, move |_, stop| {
            super::watch::run(watched.clone(), health.recorder("discovery"), stop)
        });
        let health = self.health.clone();
        self.supervise("scan", None, move |_, stop| scan.clone().run(every, health.recorder("scan"), stop));
        let maintained = storage.clone();
        self.supervise("doorbell", None, move |_, stop| {
            super::hook_socket::run(storage.clone(), Arc::clone(&capturer), database.clone(), stop)
        });
        let maintenance = Arc::new(maintenance);
        let every = Duration::from_secs(config.upkeep.every_s);
        self.supervise("upkeep", None, move |_, stop| {
            let maintenance = Arc::clone(&maintenance);
            let storage = maintained.clone();
            async move {
                tokio::join!(maintenance.run(every, stop.clone()), storage.maintain(every, stop));
            }
        });
    }
}
