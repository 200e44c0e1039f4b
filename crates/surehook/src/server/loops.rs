//! Lists the server's periodic tasks, and the resources that they are built from. To add one, implement
//! [`PeriodicTask`] in a new file, and start it in [`ProcessContext::start_tasks`] or [`StorageContext::start_tasks`].

use std::sync::Arc;
use std::time::Duration;

use surehook_app::App;
use surehook_app::alerts::heartbeat::HeartbeatTask;
use surehook_app::alerts::loops::LoopHealth;
use surehook_app::alerts::restarts::RestartCheck;
use surehook_app::alerts::{AlertRetention, AlertingTask};
use surehook_app::builds::tasks::{DeadlineChecks, ForgeStatusReads};
use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::hosted::{DatabaseComparison, Storage, StorageCleanup};
use surehook_capture::repository::maintenance::{Maintenance, MaintenanceService, Preemption};
use surehook_capture::routing::EventRouter;
use surehook_core::config::file::Config;
use surehook_core::model::alerts::message::Origin;
use surehook_core::model::alerts::problem::LocalProblems;
use surehook_core::model::installation::self_check::SelfCheckStatus;
use surehook_core::telemetry::metrics::Metrics;
use surehook_git::command::Git;
use surehook_outbox::Wake;
use surehook_outbox::admin::jobs::JobSettings;
use surehook_outbox::admin::jobs::service::{JobService, LaneReleases};
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::jobs::step::JobDuties;
use surehook_runtime::Database;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::liveness::LoopLiveness;
use surehook_runtime::supervision::periodic::{PeriodicTask, Runner};
use surehook_store::conditions::HAS_FORGES;

use super::capture_delays::CaptureDelays;
use super::clock::ClockCorrection;
use super::comparisons::PullRequestComparisons;
use super::disks::Disks;
use super::drift::Drift;
use super::follow::Follower;
use super::forges::ForgeListings;
use super::hook_socket::HookListener;
use super::recapture::Recapture;
use super::recovery::{RecoveryBeat, WebhookRecovery};
use super::scan::Scan;
use super::self_check::PublicUrlCheck;
use super::statistics::StatisticsRollup;
use super::watch::{Discoverer, RefMonitor, SharedTargets, WatchTests};
use super::watchdog::RuntimeBeat;

/// The wait after a failure that is reported. It is short, so that the loop is not reported after an outage.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The stall limit of a task that only starts subtasks. It is not restarted, because that would abort them.
pub(super) const DISPATCH_OVERDUE_AFTER: Duration = Duration::from_secs(600);
/// Counting a job's items can take minutes.
const JOBS_OVERDUE_AFTER_TIMEOUTS: u32 = 10;

/// The resources of the tasks that every `serve` and `worker` process runs.
pub(super) struct ProcessContext {
    pub(super) config: Config,
    pub(super) database: Database,
    pub(super) wake: Wake,
    pub(super) metrics: Metrics,
    pub(super) loops: LoopHealth,
    pub(super) alerting_beat: LoopLiveness,
    pub(super) runtime_beat: LoopLiveness,
}

/// The resources of the tasks that run while a server holds its storage's lease.
pub(super) struct StorageContext {
    pub(super) config: Config,
    pub(super) database: Database,
    pub(super) wake: Wake,
    pub(super) storage: Storage,
    pub(super) app: App,
    pub(super) git: Git,
    pub(super) capturer: Arc<Capturer>,
    pub(super) preemption: Preemption,
    pub(super) drift: Drift,
    pub(super) disks: Disks,
    pub(super) metrics: Metrics,
    pub(super) problems: LocalProblems,
    pub(super) self_check: SelfCheckStatus,
    pub(super) scan_beat: LoopLiveness,
    /// A paused installation runs none of them, because they contact forges and write to other programs' repositories.
    pub(super) is_paused: bool,
}

impl ProcessContext {
    pub(super) fn start_tasks(self: &Arc<Self>, runner: &Runner) {
        start(runner, self, StatisticsRollup::new);
        start(runner, self, ClockCorrection::new);
        start(runner, self, Self::alerting);
        start(runner, self, |context| AlertRetention::new(&context.database, &context.config, RETRY_AFTER));
        start(runner, self, |context: &Self| RestartCheck::new(context.database.clone()));
        if !self.config.alerts.heartbeat_url.0.is_empty() {
            start(runner, self, Self::heartbeat);
        }
        start(runner, self, Self::jobs);
        start(runner, self, RuntimeBeat::new);
    }

    fn alerting(&self) -> AlertingTask {
        let origin = Origin {
            node: surehook_core::config::node_name(),
            runbook_url: self.config.alerts.runbook_url.clone(),
            public_url: self.config.public_url.clone(),
        };
        AlertingTask {
            origin,
            database: self.database.clone(),
            wake: self.wake.clone(),
            config: self.config.alerts.clone(),
            beat: self.alerting_beat.clone(),
        }
    }

    fn heartbeat(&self) -> HeartbeatTask {
        HeartbeatTask::new(&self.config.alerts, self.database.clone(), self.loops.clone(), self.metrics.clone())
    }

    fn jobs(&self) -> JobService<'static> {
        let metrics = self.metrics.clone();
        let settings = JobSettings {
            subject_of,
            node: surehook_core::config::process_name(),
            observer: Some(Arc::new(move |kind, done, skipped| metrics.observe_job(kind, done, skipped))),
        };
        JobService {
            database: self.database.clone(),
            wake: self.wake.clone(),
            settings,
            duties: JobDuties::All,
            router: Some(&EventRouter),
            overdue_after: stall_timeouts(&self.config, JOBS_OVERDUE_AFTER_TIMEOUTS),
            releases: LaneReleases::default(),
        }
    }
}

impl StorageContext {
    pub(super) fn start_tasks(self: &Arc<Self>, runner: &Runner) {
        if self.is_paused {
            return;
        }
        start(runner, self, |context: &Self| DatabaseComparison { storage: context.storage.clone() });
        start(runner, self, Follower::new);
        start(runner, self, ForgeListings::new);
        start(runner, self, WebhookRecovery::new);
        start(runner, self, RecoveryBeat::new);
        start(runner, self, PullRequestComparisons::new);
        start(runner, self, |context| {
            let retention_days = context.config.retention.published_days;
            DeadlineChecks::new(&context.database, context.storage.storage_id, retention_days)
        });
        start(runner, self, |context| ForgeStatusReads::new(&context.database, context.storage.storage_id));
        let found = SharedTargets::default();
        let monitored = found.clone();
        start(runner, self, move |context| Discoverer::new(context, found.clone()));
        start(runner, self, move |context| RefMonitor::new(context, &monitored));
        start(runner, self, WatchTests::new);
        start(runner, self, Scan::new);
        start(runner, self, Recapture::new);
        start(runner, self, CaptureDelays::new);
        if !self.config.public_url.is_empty() {
            start(runner, self, PublicUrlCheck::new);
        }
        start(runner, self, HookListener::new);
        start(runner, self, Self::maintenance);
        start(runner, self, Self::cleanup);
    }

    /// The precondition of the tasks that only serve forge connections.
    pub(super) fn has_forges(&self) -> Condition {
        Condition::new(&self.database, &HAS_FORGES)
    }

    fn maintenance(&self) -> MaintenanceService {
        let metrics = self.metrics.clone();
        let maintenance = Maintenance {
            database: self.database.clone(),
            storage_id: self.storage.storage_id,
            storage_root: self.storage.root.clone(),
            git: self.git.clone(),
            config: self.config.maintenance.clone(),
            give_way: self.preemption.clone(),
            observer: Arc::new(move |task, ended| metrics.observe_upkeep(task, ended)),
        };
        MaintenanceService { maintenance, every: Duration::from_secs(self.config.maintenance.every_s) }
    }

    fn cleanup(&self) -> StorageCleanup {
        StorageCleanup { storage: self.storage.clone(), every: Duration::from_secs(self.config.maintenance.every_s) }
    }
}

/// A multiple of `worker.stall_timeout_s`.
pub(super) fn stall_timeouts(config: &Config, count: u32) -> Duration {
    Duration::from_secs(config.worker.stall_timeout_s).saturating_mul(count)
}

fn start<Context: Send + Sync + 'static, Task: PeriodicTask + 'static>(
    runner: &Runner,
    context: &Arc<Context>,
    new_task: impl Fn(&Context) -> Task + Send + Sync + 'static,
) {
    let context = Arc::clone(context);
    runner.start(move || new_task(&context));
}
