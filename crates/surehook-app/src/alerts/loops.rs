//! Decides whether the background loops of this process are making progress.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use surehook_core::config::file::Config;
use surehook_core::model::alerts::runbook::FREQUENT_LOOPS;
use surehook_core::model::installation::self_check::SelfCheckStatus;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_runtime::supervision::loops::Loops;
use surehook_runtime::supervision::periodic::Runner;

/// The scan of a large installation takes minutes.
const SCAN_TIME_MAX: Duration = Duration::from_secs(1800);

/// The state of all loops. Clones share it.
#[derive(Clone, Debug)]
pub struct LoopHealth {
    pub loops: Loops,
    pub liveness: Liveness,
    /// Runs the periodic tasks, and knows which of them fail or are overdue.
    pub runner: Runner,
    pub self_check: SelfCheckStatus,
    failing_checks: Arc<Mutex<Vec<&'static str>>>,
    stalled_after: Duration,
    scan_interval: Duration,
}

impl LoopHealth {
    pub fn new(loops: Loops, liveness: Liveness, config: &Config) -> Self {
        let scan_interval = Duration::from_secs(config.scan.every_s);
        // An idle loop records its progress about once a second.
        let stalled_after = Duration::from_secs(config.alerts.worker_stuck_s.max(2).into());
        let runner = Runner::new(loops.clone());
        let self_check = SelfCheckStatus::default();
        Self { loops, liveness, runner, self_check, failing_checks: Arc::default(), stalled_after, scan_interval }
    }

    /// Replaces the names of the health checks that keep failing.
    pub fn record_failing_checks(&self, names: Vec<&'static str>) {
        *self.failing_checks.lock() = names;
    }

    /// Whether new problems cannot become alert events.
    pub(super) fn is_alerting_impaired(&self) -> bool {
        let down = self.loops.down();
        let failing = self.runner.failing();
        let is_impaired = |name: &str| failing.contains(&name) || down.iter().any(|(other, _)| *other == name);
        is_impaired("alerting") || is_impaired("health")
    }

    /// The loops that have made no progress for too long, and affect readiness.
    pub fn stalled(&self) -> Vec<&'static str> {
        let limit = |name: &str| {
            if FREQUENT_LOOPS.contains(&name) {
                self.stalled_after
            } else {
                self.scan_interval.saturating_add(SCAN_TIME_MAX)
            }
        };
        self.liveness.ages().into_iter().filter(|age| age.age >= limit(age.name)).map(|age| age.name).collect()
    }

    /// Describes each loop or health check that is down, stalled or failing. Errors are left to the log, because they can name hosts
    /// and files.
    pub(super) fn faults(&self) -> Vec<String> {
        self.faults_by_loop().into_iter().map(|(_, fault)| fault).collect()
    }

    /// Like [`Self::faults`], each with the name of its loop or health check.
    pub(super) fn faults_by_loop(&self) -> Vec<(String, String)> {
        let fault =
            |name: &str, noun: &str, state: &str| (format!("the {name} {noun}"), format!("the {name} {noun} {state}"));
        let down = self.loops.down().into_iter().map(|(name, _)| fault(name, "loop", "is down"));
        let stalled =
            self.stalled().into_iter().chain(self.runner.overdue()).map(|name| fault(name, "loop", "is stalled"));
        let (slow, failing): (Vec<_>, Vec<_>) =
            self.liveness.failures().into_iter().partition(|failure| failure.is_slow);
        let slow = slow.into_iter().map(|failure| ("the slow database".to_owned(), failure.cause));
        let failing = failing.into_iter().map(|failure| failure.name).chain(self.runner.failing());
        let failing = failing.map(|name| fault(name, "loop", "keeps failing"));
        let checks = self.failing_checks.lock().clone().into_iter();
        let checks = checks.map(|name| fault(name, "health check", "keeps failing"));
        slow.chain(down).chain(stalled).chain(failing).chain(checks).collect()
    }
}
