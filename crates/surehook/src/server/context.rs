//! The resources and limits that the server's periodic tasks are built from.

use std::sync::Arc;
use std::time::Duration;

use surehook_app::App;
use surehook_app::alerts::loops::LoopHealth;
use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::hosted::Storage;
use surehook_capture::repository::maintenance::Preemption;
use surehook_core::config::file::Config;
use surehook_core::model::alerts::problem::LocalProblems;
use surehook_core::model::installation::self_check::SelfCheckStatus;
use surehook_core::telemetry::metrics::Metrics;
use surehook_git::command::Git;
use surehook_outbox::Wake;
use surehook_runtime::Database;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::liveness::LoopLiveness;
use surehook_store::conditions::HAS_FORGES;

use super::disks::Disks;
use super::drift::Drift;

/// The wait after a failure that is reported. It is short, so that the loop is not reported after an outage.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The stall limit of a task that only starts subtasks. It is not restarted, because that would abort them.
pub(super) const DISPATCH_OVERDUE_AFTER: Duration = Duration::from_secs(600);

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

/// A multiple of `worker.stall_timeout_s`.
pub(super) fn stall_timeouts(config: &Config, count: u32) -> Duration {
    Duration::from_secs(config.worker.stall_timeout_s).saturating_mul(count)
}

impl StorageContext {
    /// The precondition of the tasks that only serve forge connections.
    pub(super) fn has_forges(&self) -> Condition {
        Condition::new(&self.database, &HAS_FORGES)
    }
}
