//! The worker: claims lanes, delivers them concurrently, and records the results. It holds no transaction while
//! sending.
//!
//! Its tasks are the fan-out loop, the poller, the claim loop and its helper for contended lanes, one task per active
//! lane, the feed, the recorder and the heartbeat. [`Worker::stop`] joins them all.

mod assess;
mod claims;
mod contended;
mod doubt;
mod fan_out;
mod feed;
mod fence;
mod gate;
pub(crate) mod handover;
mod heartbeat;
mod held;
mod lane;
mod lock_wait;
mod log;
pub mod notifications;
mod recorder;
mod scout;
pub mod subscriber;
mod suspicion;
pub mod wake;
mod watch_loops;
mod window;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::doubt::Doubts;
use self::fence::Fence;
use self::gate::Gate;
use self::handover::Clerk;
pub use self::handover::Handover;
use self::held::Held;
use self::lock_wait::LockWait;
use self::scout::Scout;
pub use self::watch_loops::KeptWorker;
use self::watch_loops::Watched;
use crate::http::Sender;
use crate::model::clock::DatabaseClock;
use crate::model::retry::Outcome;
use crate::store::workers::{self, Freed};
use crate::store::{Database, DatabaseError};
use crate::supervision::liveness::{Beat, Pulse};
use crate::supervision::loops::{Fault, caught};
use crate::worker::subscriber::Subscribers;
use crate::worker::wake::Wake;

/// Called after each attempt.
pub type Observer = Arc<dyn Fn(&AttemptSeen) + Send + Sync>;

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
    /// lane.
    pub lanes_in_flight_max: usize,
    /// The initial concurrency limit of an endpoint.
    pub window_start: usize,
    /// How long requests in flight may continue during a graceful stop.
    pub grace: Duration,
    /// [`KeptWorker`](crate::KeptWorker) replaces a worker if one iteration of a loop takes longer than this.
    pub still_after: Duration,
    /// The name of this process in listings, usually its host and process id.
    pub node: String,
    /// Called after each attempt, for metrics.
    pub observer: Option<Observer>,
    /// Handlers within this process.
    pub subscribers: Subscribers,
    /// Tracks the liveness of the worker's loops.
    pub pulse: Pulse,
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
            grace: Duration::from_secs(20),
            still_after: Duration::from_secs(60),
            node: format!("process {}", std::process::id()),
            observer: None,
            subscribers: Subscribers::default(),
            pulse: Pulse::default(),
            stalled_after: Duration::from_secs(60),
        }
    }
}

/// An attempt, as passed to the observer.
#[derive(Clone, Copy, Debug)]
pub struct AttemptSeen {
    /// Its classification.
    pub outcome: Outcome,
    /// How long it took.
    pub duration: Duration,
}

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
    watched: Watched,
    pulses: Pulses,
}

/// The stages of shutdown.
#[derive(Clone, Debug, Default)]
struct Stops {
    /// Start no new claims or requests.
    soft: CancellationToken,
    /// Abandon the requests in flight.
    hard: CancellationToken,
    /// No more reports will arrive: write the remaining ones and end.
    recorder: CancellationToken,
    /// The recorder must stop retrying.
    give_up: CancellationToken,
    /// The heartbeat loop has ended.
    heartbeat_ended: CancellationToken,
}

/// The state shared by a worker's tasks.
struct Shared {
    id: Uuid,
    database: Database,
    settings: WorkerSettings,
    wake: Wake,
    clock: DatabaseClock,
    sender: Sender,
    stops: Stops,
    fence: Fence,
    held: Held,
    doubts: Doubts,
    gate: Gate,
    scout: Scout,
    lock_wait: LockWait,
    watched: Watched,
    pulses: Pulses,
    /// Lanes handed over by producers, and retry timers. The claim loop joins them.
    handed: TaskTracker,
    /// The runtime of those tasks, which may differ from the producer's.
    runtime: Handle,
}

/// Above this many buffered body bytes, reads shrink to a quarter.
const READ_SHRINKS_ABOVE: usize = 16 * 1024 * 1024;
/// Above this many buffered body bytes, nothing is claimed.
const BODY_BYTES_MAX: usize = 64 * 1024 * 1024;

impl Shared {
    /// How many deliveries of a lane to read at once.
    fn deliveries_per_read(&self) -> usize {
        let usual = self.settings.deliveries_per_read;
        if self.held.body_bytes() > READ_SHRINKS_ABOVE { usual.div_ceil(4) } else { usual }
    }

    /// Abandons a claim without recording more. The lane is free immediately, and its next claim counts a crash.
    async fn end_claim(&self, lane_id: i64, epoch: i64) -> Result<Freed, DatabaseError> {
        self.held.lose(lane_id, epoch);
        let session = self.database.worker_session().await?;
        workers::free_lane(&session, self.id, lane_id, epoch).await
    }

    /// Whether a lane may start: the worker is not stopping or isolating a suspect lane.
    fn takes_more(&self) -> bool {
        !self.stops.soft.is_cancelled() && !self.held.makes_room() && !self.held.is_alone()
    }

    /// Whether too many bytes are buffered to add a lane.
    fn is_full_of_bodies(&self) -> bool {
        self.held.body_bytes() > BODY_BYTES_MAX
    }
}

/// The loops whose liveness is reported.
#[derive(Clone, Debug)]
struct Pulses {
    claims: Beat,
    recorder: Beat,
    heartbeat: Beat,
}

impl Worker {
    /// Starts the worker on the current Tokio runtime. The database need not be available yet.
    pub fn start(database: Database, settings: WorkerSettings, wake: Wake) -> Self {
        let (stops, watched) = (Stops::default(), Watched::default());
        let id = Uuid::new_v4();
        let (grace, window_start) = (settings.grace, settings.window_start);
        let pulse = &settings.pulse;
        let pulses =
            Pulses { claims: pulse.of("claims"), recorder: pulse.of("recorder"), heartbeat: pulse.of("heartbeat") };
        let shared = Arc::new(Shared {
            id,
            database,
            settings,
            wake: wake.clone(),
            clock: DatabaseClock::default(),
            sender: Sender::new(),
            stops: stops.clone(),
            fence: Fence::default(),
            held: Held::default(),
            doubts: Doubts::default(),
            gate: Gate::new(window_start),
            scout: Scout::default(),
            lock_wait: LockWait::default(),
            watched: watched.clone(),
            pulses: pulses.clone(),
            handed: TaskTracker::new(),
            runtime: Handle::current(),
        });
        let (reports, inbox) = recorder::channel();
        let (feed, asks) = feed::channel();
        let tasks = TaskTracker::new();
        spawn(&tasks, &shared, "recorder", recorder::run(Arc::clone(&shared), inbox));
        spawn(&tasks, &shared, "heartbeat", heartbeat::run(Arc::clone(&shared)));
        spawn(&tasks, &shared, "scout", scout::run(Arc::clone(&shared)));
        spawn(&tasks, &shared, "feed", feed::run(Arc::clone(&shared), asks));
        let clerk = Clerk::new(&shared, &reports, &feed);
        spawn(&tasks, &shared, "fan_out", Box::pin(fan_out::run(Arc::clone(&shared), clerk.clone())));
        spawn(&tasks, &shared, "claims", Box::pin(contended::run(Arc::clone(&shared), clerk.clone())));
        wake.desk().staff(clerk);
        spawn(&tasks, &shared, "claims", claims::run(Arc::clone(&shared), reports, feed));
        tasks.close();
        Self { id, wake, stops, grace, tasks, watched, pulses }
    }

    /// Stops gracefully: waits up to the grace period for requests in flight, abandons the rest without counting an
    /// attempt, records the results, releases all lanes and joins every task. May be called repeatedly or concurrently.
    pub async fn stop(&self) {
        self.stops.soft.cancel();
        if tokio::time::timeout(self.grace, self.tasks.wait()).await.is_ok() {
            return;
        }
        self.stop_now().await;
    }

    /// Stops a worker after one of its loops has failed, abandoning requests in flight.
    async fn end_broken(&self) {
        self.stops.soft.cancel();
        self.stops.hard.cancel();
        // The claim loop, which normally does this, may be the one that failed.
        self.stops.recorder.cancel();
        if tokio::time::timeout(Duration::from_secs(2), self.tasks.wait()).await.is_err() {
            self.stops.give_up.cancel();
            self.tasks.wait().await;
        }
    }

    /// Stops without waiting for requests in flight.
    pub async fn stop_now(&self) {
        self.stops.soft.cancel();
        self.stops.hard.cancel();
        // Allow a few seconds to write the pending reports.
        if tokio::time::timeout(Duration::from_secs(5), self.tasks.wait()).await.is_err() {
            self.stops.give_up.cancel();
            self.tasks.wait().await;
        }
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stops.soft.cancel();
        self.stops.hard.cancel();
        self.stops.give_up.cancel();
        // A failed loop cannot mark itself idle, and its replacement registers separately.
        for beat in [&self.pulses.claims, &self.pulses.recorder, &self.pulses.heartbeat] {
            beat.rest();
        }
    }
}

/// Spawns a loop, and records a fault if it panics or returns before the worker is stopped.
fn spawn(
    tasks: &TaskTracker,
    shared: &Arc<Shared>,
    name: &'static str,
    task: impl Future<Output = ()> + Send + 'static,
) {
    let (watched, stops) = (shared.watched.clone(), shared.stops.clone());
    tasks.spawn(async move {
        let fault = caught(task).await;
        if fault != Fault::Ended || !stops.soft.is_cancelled() {
            watched.note(name, fault);
        }
    });
}
