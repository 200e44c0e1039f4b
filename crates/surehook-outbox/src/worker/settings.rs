//! The settings of a worker.

use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::supervision::liveness::Liveness;

use super::gate::Gate;
use super::subscriber::Subscribers;
use crate::model::retry::AttemptOutcome;
use crate::store::operate::new_paths::PathRenderer;

/// Called after each attempt.
pub type Observer = Arc<dyn Fn(&ObservedAttempt) + Send + Sync>;

/// Settings of one worker process.
#[derive(Clone)]
pub struct WorkerSettings {
    /// The longest wait between polls for work.
    pub poll: Duration,
    /// Lanes claimed at once from one endpoint.
    pub lanes_per_claim: usize,
    /// The initial number of deliveries per read from a lane.
    pub deliveries_per_read: usize,
    /// The limit on active lanes across all endpoints. If slow endpoints use it up, an idle endpoint still gets one
    /// lane, and responsive endpoints get half as many among them. The worker lowers it to one lane for each MiB of the
    /// process's memory limit, and to a quarter of its limit on open files.
    pub lanes_in_flight_max: usize,
    /// The initial concurrency limit of an endpoint.
    pub window_start: usize,
    /// How long requests in flight may continue during a graceful stop.
    pub grace: Duration,
    /// A supervised worker is replaced if one iteration of a loop takes longer than this.
    pub still_after: Duration,
    /// The name of this process in listings, usually its host and process id.
    pub node: String,
    /// Called after each attempt, for metrics.
    pub observer: Option<Observer>,
    /// Handlers within this process.
    pub subscribers: Subscribers,
    /// Renders a URL template again after the URL has changed. Without it, such a delivery is left to other workers.
    pub path_renderer: Option<PathRenderer>,
    /// Decides about the requests to deploy hooks. Without it, they are left to other
    /// workers.
    pub gate: Option<Arc<dyn Gate>>,
    /// Tracks the liveness of the worker's loops.
    pub pulse: Liveness,
    /// A loop without progress for this long is reported as stalled in `outbox_workers`.
    pub stalled_after: Duration,
}

impl std::fmt::Debug for WorkerSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkerSettings").field("node", &self.node).field("poll", &self.poll).finish_non_exhaustive()
    }
}

impl Default for WorkerSettings {
    fn default() -> Self {
        Self {
            poll: Duration::from_secs(1),
            lanes_per_claim: 16,
            deliveries_per_read: 20,
            lanes_in_flight_max: 2048,
            window_start: 8,
            // Longer than an attempt, so that a restart repeats no request that its receiver is still working on.
            grace: Duration::from_secs(65),
            still_after: Duration::from_secs(60),
            node: format!("process {}", std::process::id()),
            observer: None,
            subscribers: Subscribers::default(),
            path_renderer: None,
            gate: None,
            pulse: Liveness::default(),
            stalled_after: Duration::from_secs(60),
        }
    }
}

/// An attempt, as passed to the observer.
#[derive(Clone, Copy, Debug)]
pub struct ObservedAttempt {
    /// Its classification.
    pub outcome: AttemptOutcome,
    /// How long it took.
    pub duration: Duration,
}
