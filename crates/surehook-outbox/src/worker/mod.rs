//! The worker: claims lanes, delivers them concurrently, and records the results. It holds no transaction while
//! sending.
//!
//! Its tasks are the fan-out loop, the poller, the claim loop and its helper for contended lanes, one task per active
//! lane, the feed, the recorder, the check of settings, the tracking of failing endpoints and the heartbeat.
//! [`Worker::stop`] joins them all.
//!
//! Every queue and pool has a total limit, because limits for each endpoint multiply with the number of customers. Each
//! also has a rule that keeps one receiver from using it up.

mod assess;
mod bodies;
mod claims;
mod concurrency;
mod contended;
mod endpoint_failures;
mod fan_out;
mod feed;
mod fence;
mod gate;
mod handover;
mod heartbeat;
mod held;
mod isolation;
mod lane;
mod large_settings;
mod limiter;
mod lock_wait;
pub mod notifications;
mod observations;
mod orphans;
mod poller;
mod progress;
mod quotas;
mod recorder;
mod reports;
mod settings;
mod settings_checks;
mod shared;
mod signals;
pub mod subscriber;
mod supervisor;
mod unrecorded;
pub mod wake;
mod workload;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::Database;
use surehook_runtime::supervision::loops::{Fault, caught};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::gate::{Admitted, Gate, GateFuture, GatedRequest, Passage, RequestEnd};
use self::handover::WorkerLink;
use self::progress::WorkerProgress;
pub use self::settings::{ObservedAttempt, Observer, WorkerSettings};
use self::shared::{Shared, WorkerLiveness};
use self::signals::Stops;
pub use self::supervisor::SupervisedWorker;
use self::wake::Wake;

/// A running worker. Dropping it abandons requests in flight; [`Worker::stop`] stops it gracefully.
///
/// It only delivers. [`Outbox::worker`](crate::Outbox::worker) also restarts it after a failure and maintains the
/// tables.
#[derive(Debug)]
pub struct Worker {
    /// This worker's id, the owner of its lanes.
    pub id: Uuid,
    /// Wakes it.
    pub wake: Wake,
    stops: Stops,
    grace: Duration,
    tasks: TaskTracker,
    progress: WorkerProgress,
    liveness: WorkerLiveness,
}

impl Worker {
    /// Starts the worker on the current Tokio runtime. The database need not be available yet.
    ///
    /// In a [copy of a database](crate::Error::DatabaseIsCopy), or at a new address of one, it logs a warning and
    /// delivers nothing until `SELECT outbox_accept_copy()`.
    pub fn start(database: Database, settings: WorkerSettings, wake: Wake) -> Self {
        let shared = Arc::new(Shared::new(database, settings, wake.clone()));
        let (reports, inbox) = reports::channel(shared.active_lanes_max());
        let (feed, requests) = feed::channel(shared.active_lanes_max());

        // A loop without its own name in metrics and logs is counted with a related one.
        let tasks = TaskTracker::new();
        spawn(&tasks, &shared, "recorder", recorder::run(Arc::clone(&shared), inbox));
        spawn(&tasks, &shared, "recorder", Box::pin(track_failing_endpoints(Arc::clone(&shared))));
        spawn(&tasks, &shared, "heartbeat", heartbeat::run(Arc::clone(&shared)));
        spawn(&tasks, &shared, "scout", poller::run(Arc::clone(&shared)));
        spawn(&tasks, &shared, "scout", Box::pin(settings_checks::run(Arc::clone(&shared))));
        spawn(&tasks, &shared, "feed", feed::run(Arc::clone(&shared), requests));

        // These loops start lanes.
        let link = WorkerLink::new(&shared, &reports, &feed);
        spawn(&tasks, &shared, "fan_out", Box::pin(fan_out::run(Arc::clone(&shared), link.clone())));
        spawn(&tasks, &shared, "claims", Box::pin(contended::run(Arc::clone(&shared), link)));
        spawn(&tasks, &shared, "claims", claims::run(Arc::clone(&shared), reports, feed));
        tasks.close();

        Self {
            id: shared.id,
            wake,
            stops: shared.stops.clone(),
            grace: shared.settings.grace,
            tasks,
            progress: shared.progress.clone(),
            liveness: shared.liveness.clone(),
        }
    }

    /// Stops gracefully: waits up to the grace period for requests in flight, abandons the rest without counting an
    /// attempt, records the results, releases all lanes and joins every task. May be called repeatedly or concurrently.
    pub async fn stop(&self) {
        self.stops.graceful.cancel();
        if tokio::time::timeout(self.grace, self.tasks.wait()).await.is_ok() {
            return;
        }
        self.stop_now().await;
    }

    /// Stops a worker after one of its loops has failed, abandoning requests in flight.
    async fn stop_after_fault(&self) {
        self.stops.graceful.cancel();
        self.stops.immediate.cancel();
        // The claim loop, which normally does this, may be the one that failed.
        self.stops.recorder.cancel();
        if tokio::time::timeout(Duration::from_secs(2), self.tasks.wait()).await.is_err() {
            self.stops.give_up.cancel();
            self.tasks.wait().await;
        }
    }

    /// Stops without waiting for requests in flight.
    pub async fn stop_now(&self) {
        self.stops.graceful.cancel();
        self.stops.immediate.cancel();
        // Allow a few seconds to write the pending reports.
        if tokio::time::timeout(Duration::from_secs(5), self.tasks.wait()).await.is_err() {
            self.stops.give_up.cancel();
            self.tasks.wait().await;
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stops.graceful.cancel();
        self.stops.immediate.cancel();
        self.stops.give_up.cancel();
        // A failed loop cannot mark itself idle, and its replacement registers separately.
        for beat in [&self.liveness.claims, &self.liveness.recorder, &self.liveness.heartbeat] {
            beat.mark_idle();
        }
    }
}

async fn track_failing_endpoints(shared: Arc<Shared>) {
    endpoint_failures::run(&shared.database, &shared.results, &shared.settings.pulse, &shared.stops).await;
}

/// Spawns a loop, and records a fault if it panics or returns before the worker is stopped.
fn spawn(
    tasks: &TaskTracker,
    shared: &Arc<Shared>,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let progress = shared.progress.clone();
    let stops = shared.stops.clone();
    tasks.spawn(async move {
        let fault = caught(task).await;
        if fault != Fault::Ended || !stops.graceful.is_cancelled() {
            progress.record_fault(name, fault);
        }
    });
}
