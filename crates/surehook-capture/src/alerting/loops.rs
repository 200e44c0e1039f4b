//! Decides whether the background loops of this process are making progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_core::config::file::Config;
use surehook_core::model::runbook::FREQUENT_LOOPS;
use surehook_outbox::{Liveness, Loops};

/// The scan of a large installation takes minutes.
const SCAN_TIME_MAX: Duration = Duration::from_secs(1800);

/// The loops whose iterations have no upper bound, so a restart could keep them from ever finishing. They are only reported,
/// after this multiple of `worker.stall_timeout_s`.
const UNBOUNDED_LOOPS: [(&str, u32); 3] = [("discovery", 30), ("jobs", 10), ("recovery", 10)];

/// When a loop last finished an iteration. Its recorder owns the value, so a loop that has ended has none.
type RecordedAt = Weak<Mutex<Instant>>;

/// The state of all loops. Clones share it.
#[derive(Clone, Debug)]
pub struct LoopHealth {
    pub loops: Loops,
    pub liveness: Liveness,
    /// The loops whose latest iteration has failed.
    failed: Arc<Mutex<BTreeSet<&'static str>>>,
    recorded_at: Arc<Mutex<BTreeMap<&'static str, RecordedAt>>>,
    failing_checks: Arc<Mutex<Vec<&'static str>>>,
    stall_timeout: Duration,
    stalled_after: Duration,
    scan_interval: Duration,
}

impl LoopHealth {
    pub fn new(loops: Loops, liveness: Liveness, config: &Config) -> Self {
        let scan_interval = Duration::from_secs(config.scan.every_s);
        // An idle loop records its progress about once a second.
        let stalled_after = Duration::from_secs(config.alerts.worker_stuck_s.max(2).into());
        let stall_timeout = Duration::from_secs(config.worker.still_after_s);
        let (failed, recorded_at, failing_checks) = Default::default();
        Self { loops, liveness, failed, recorded_at, failing_checks, stall_timeout, stalled_after, scan_interval }
    }

    /// Records the result of an iteration of a loop that retries its errors.
    pub fn record(&self, name: &'static str, is_ok: bool) {
        if is_ok {
            self.failed.lock().remove(name);
        } else {
            self.failed.lock().insert(name);
        }
    }

    /// Replaces the names of the health checks that keep failing.
    pub fn record_failing_checks(&self, names: Vec<&'static str>) {
        *self.failing_checks.lock() = names;
    }

    /// [`Self::record`] for one loop.
    pub fn recorder(&self, name: &'static str) -> impl Fn(bool) + Send + Sync + use<> {
        let health = self.clone();
        let recorded_at = Arc::new(Mutex::new(Instant::now()));
        self.recorded_at.lock().insert(name, Arc::downgrade(&recorded_at));
        move |is_ok| {
            *recorded_at.lock() = Instant::now();
            health.record(name, is_ok);
        }
    }

    /// The [`UNBOUNDED_LOOPS`] that have not finished an iteration for too long. They do not affect readiness.
    fn overdue(&self) -> impl Iterator<Item = &'static str> {
        UNBOUNDED_LOOPS.into_iter().filter_map(|(name, factor)| {
            let recorded_at = self.recorded_at.lock().get(name)?.upgrade()?;
            let age = recorded_at.lock().elapsed();
            (age >= self.stall_timeout.saturating_mul(factor)).then_some(name)
        })
    }

    /// Whether new problems cannot become alert events.
    pub(crate) fn is_alerting_impaired(&self) -> bool {
        let down = self.loops.down();
        let is_impaired =
            |name: &str| self.failed.lock().contains(name) || down.iter().any(|(other, _)| *other == name);
        is_impaired("alerting") || is_impaired("health")
    }

    /// The loops that have made no progress for too long.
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
    pub(crate) fn faults(&self) -> Vec<String> {
        let down = self.loops.down().into_iter().map(|(name, _)| format!("the {name} loop is down"));
        let stalled =
            self.stalled().into_iter().chain(self.overdue()).map(|name| format!("the {name} loop is stalled"));
        let failed = self.failed.lock().clone();
        let failing = self.liveness.failures().into_iter().map(|failure| failure.name).chain(failed);
        let failing = failing.map(|name| format!("the {name} loop keeps failing"));
        let checks = self.failing_checks.lock().clone().into_iter();
        let checks = checks.map(|name| format!("the {name} health check keeps failing"));
        down.chain(stalled).chain(failing).chain(checks).collect()
    }
}
