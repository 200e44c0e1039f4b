//! Lists the server's periodic tasks. To add one, implement
//! [`PeriodicTask`] in a new file, and start it in [`ProcessContext::start_tasks`] or [`StorageContext::start_tasks`].

use std::sync::Arc;
use std::time::Duration;

use surehook_app::alerts::heartbeat::HeartbeatTask;
use surehook_app::alerts::restarts::RestartCheck;
use surehook_app::alerts::{AlertRetention, AlertingTask};
use surehook_app::builds::tasks::{DeadlineChecks, ForgeStatusReads};
use surehook_app::deployments::Deployments;
use surehook_capture::repository::hosted::{DatabaseComparison, StorageCleanup};
use surehook_capture::repository::maintenance::{Maintenance, MaintenanceService};
use surehook_capture::routing::EventRouter;
use surehook_core::model::alerts::message::Origin;
use surehook_outbox::admin::jobs::JobSettings;
use surehook_outbox::admin::jobs::service::{JobService, LaneReleases};
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::jobs::step::JobDuties;
use surehook_runtime::supervision::periodic::{PeriodicTask, Runner};

use super::capture_delays::CaptureDelays;
use super::clock::ClockCorrection;
use super::comparisons::PullRequestComparisons;
use super::context::{ProcessContext, RETRY_AFTER, StorageContext, stall_timeouts};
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

/// Counting a job's items can take minutes.
const JOBS_OVERDUE_AFTER_TIMEOUTS: u32 = 10;

impl ProcessContext {
    pub(super) fn start_tasks(self: &Arc<Self>, runner: &Runner) {
        start(runner, self, |context| StatisticsRollup { context });
        start(runner, self, |context| ClockCorrection { context });
        start(runner, self, |context| context.alerting());
        start(runner, self, |context| AlertRetention::new(&context.database, &context.config, RETRY_AFTER));
        start(runner, self, |context| RestartCheck::new(context.database.clone()));
        if !self.config.alerts.heartbeat_url.0.is_empty() {
            start(runner, self, |context| context.heartbeat());
        }
        start(runner, self, |context| context.jobs());
        start(runner, self, |context| RuntimeBeat { context });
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
        start(runner, self, |context| DatabaseComparison { storage: context.storage.clone() });
        start(runner, self, |context| Follower::new(&context));
        start(runner, self, ForgeListings::new);
        start(runner, self, WebhookRecovery::new);
        start(runner, self, RecoveryBeat::new);
        start(runner, self, PullRequestComparisons::new);
        start(runner, self, |context| {
            let retention_days = context.config.retention.published_days;
            DeadlineChecks::new(&context.database, context.storage.storage_id, retention_days)
        });
        start(runner, self, |context| {
            ForgeStatusReads::new(&context.database, context.storage.storage_id, &context.wake)
        });
        start(runner, self, |context| Deployments::new(&context.database, context.storage.storage_id, &context.wake));
        let found = SharedTargets::default();
        let monitored = found.clone();
        start(runner, self, move |context| Discoverer::new(context, found.clone()));
        start(runner, self, move |context| RefMonitor::new(&context, &monitored));
        start(runner, self, WatchTests::new);
        start(runner, self, Scan::new);
        start(runner, self, |context| Recapture { context });
        start(runner, self, CaptureDelays::new);
        if !self.config.public_url.is_empty() {
            start(runner, self, PublicUrlCheck::new);
        }
        start(runner, self, HookListener::new);
        start(runner, self, |context| context.maintenance());
        start(runner, self, |context| context.cleanup());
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

fn start<Context: Send + Sync + 'static, Task: PeriodicTask + 'static>(
    runner: &Runner,
    context: &Arc<Context>,
    new_task: impl Fn(Arc<Context>) -> Task + Send + Sync + 'static,
) {
    let context = Arc::clone(context);
    runner.start(move || new_task(Arc::clone(&context)));
}
