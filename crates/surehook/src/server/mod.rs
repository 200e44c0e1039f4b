//! Assembles `serve` (Git over HTTP, capture and delivery) and `worker` (delivery only), and starts and joins their
//! tasks.
//!
//! Startup order: migrations, the lease, interrupted repository operations, workers, the scan, then the listener, so a
//! server that responds is also delivering. Shutdown order: reject new pushes, let work in flight finish within the grace
//! period, abort the rest without counting it as failed, release the lease, then close the database connections.
//!
//! - A capture starts in `backend` for a hosted repository, `hook_socket` for an imported one, `watch/` for a watched
//!   one, and `follow` for a followed one. `scan` repeats those that a crash has interrupted.
//! - `forges` schedules the listings of forge connections. A forge's webhook only makes a poll due, and a trigger wakes
//!   the server.
//! - `lease` keeps the lease that makes this server the active one of its storage.
//! - `health` opens and resolves alerts. `self_check/` finds the failures that have no kind of their own, by sending a
//!   test event along the path of a push. The heartbeat and the lease depend on its result, but not on that of
//!   `self_check/public_url`.
//! - `capture_delays` reports a capture that commits nothing, and `watch/write_tests` tests each watch. Both record in
//!   `disks` which disks the other loops must avoid.
//!
//! A new periodic task is a `PeriodicTask` in its own file, and one line in `loops`. If its feature can be unused, give
//! it a `precondition` from a store's `conditions`.
#![expect(clippy::disallowed_methods, reason = "this is where tasks are started and joined")]

mod alert_retention;
mod backend;
mod builds;
mod capture_delays;
mod clock;
mod comparisons;
mod disks;
mod drift;
mod follow;
mod forges;
mod health;
mod hook_socket;
mod lease;
mod listeners;
mod loops;
mod pauses;
mod recovery;
mod scan;
mod self_check;
mod statistics;
mod watch;
mod watchdog;
mod web;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use surehook_alerting::loops::LoopHealth;
use surehook_alerting::watchdog::{Role, Watchdog};
use surehook_app::App;
use surehook_capture::capture::capturer::Capturer;
use surehook_capture::payload::facts::Limits;
use surehook_capture::repository::hosted::{HostingError, Storage};
use surehook_capture::repository::maintenance::Preemption;
use surehook_core::config::file::Config;
use surehook_core::model::alerts::problem::LocalProblems;
use surehook_core::telemetry::metrics::Metrics;
use surehook_git::command::{Git, GitError, GitSettings};
use surehook_outbox::internal::pause::{self, PauseState};
use surehook_outbox::internal::{Listener, WorkerParts};
use surehook_outbox::{
    Database, DatabaseError, Liveness, Loops, Subscribers, Wake, WorkerBuilder, WorkerHandle, WorkerSettings,
};
use surehook_store as store;
use surehook_store::installation::leases::Lease;
use surehook_web::git::{GitHttpSettings, GitService};
use surehook_web::health::Health;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::drift::Drift;
use self::health::HealthChecks;
use self::lease::Keeper;
use self::listeners::Listeners;
use self::loops::{ProcessContext, StorageContext};
use self::self_check::{CheckRoute, CheckedProcess, CheckedStorage, SelfCheck, public_url_router};
pub use self::watchdog::WatchdogSettings;
use self::watchdog::WatchdogThread;

/// The time that the loops get to stop, beyond the grace period. One that waits for a hung disk never stops.
const LOOPS_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings of a server.
#[derive(Debug)]
pub struct ServeSettings {
    /// Where to listen; port 0 takes a free one.
    pub listen: SocketAddr,
    /// The pool; it is closed when the server has stopped.
    pub database: Database,
    /// The data directory, which contains `repositories/`.
    pub data: PathBuf,
    /// The watchdog, if it is enabled.
    pub watchdog: Option<WatchdogSettings>,
    /// The configuration file's settings.
    pub config: Config,
}

/// Why the server did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The address cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
    /// The database cannot be used.
    #[error("the database cannot be used")]
    Database(#[from] DatabaseError),
    /// The storage cannot be used.
    #[error("the repositories cannot be used")]
    Storage(#[from] HostingError),
    /// git cannot be run.
    #[error("git cannot be run")]
    Git(#[from] GitError),
    /// The watchdog cannot be started.
    #[error("the watchdog cannot be started: {0}")]
    Watchdog(std::io::Error),
    /// The metrics cannot be set up.
    #[error("the metrics cannot be set up")]
    Metrics(#[from] prometheus::Error),
}

/// A running server. Call [`Server::stop`] to shut it down gracefully.
pub struct Server {
    /// The bound address.
    pub address: SocketAddr,
    database: Database,
    engine: Engine,
    git: Option<GitService>,
    http: Option<JoinHandle<()>>,
    closing: CancellationToken,
    grace: Duration,
}

/// The parts that `serve` and `worker` share: workers, background loops and metrics.
struct Engine {
    workers: WorkerHandle,
    wake: Wake,
    metrics: Metrics,
    loops: LoopHealth,
    /// The requests of the API and the dashboard, and a watchdog that has no thread of its own.
    tasks: TaskTracker,
    liveness: Liveness,
    problems: LocalProblems,
    /// A worker has none.
    storage: Option<Storage>,
    /// Like `storage`.
    keeper: Option<Arc<Keeper>>,
    ready: Arc<AtomicBool>,
    watchdog: Option<WatchdogThread>,
    /// The installation was restored as paused. No worker, watchdog or task that contacts anybody runs.
    is_paused: bool,
}

fn worker_settings(config: &Config, metrics: &Metrics, liveness: &Liveness) -> WorkerSettings {
    let observed = metrics.clone();
    WorkerSettings {
        poll: Duration::from_millis(config.worker.poll_ms),
        lanes_per_claim: config.worker.lanes_per_claim,
        deliveries_per_read: config.worker.deliveries_per_read,
        lanes_in_flight_max: config.worker.lanes_in_flight_max,
        window_start: config.worker.window_start,
        grace: config.grace(),
        still_after: Duration::from_secs(config.worker.still_after_s),
        node: surehook_core::config::process_name(),
        observer: Some(Arc::new(move |seen| observed.observe(seen))),
        subscribers: Subscribers::default(),
        pulse: liveness.clone(),
        stalled_after: Duration::from_secs(config.alerts.worker_stuck_s.into()),
    }
}

impl Engine {
    fn start(
        database: &Database,
        storage: Option<Storage>,
        config: &Config,
        watchdog: Option<WatchdogSettings>,
        is_paused: bool,
    ) -> Result<Self, ServeError> {
        #[cfg(feature = "crash-points")]
        enable_loop_control();
        let liveness = Liveness::default();
        let problems = LocalProblems::default();
        let metrics = Metrics::new(liveness.clone())?;
        let wake = if config.worker.notify { Wake::default() } else { Wake::polling_only() };
        let counted = metrics.clone();
        let loops = Loops::new(Arc::new(move |name| counted.observe_restart(name)));
        let observed = metrics.clone();
        // The name is a label of released metrics.
        let listener = Listener { name: "news", observer: Some(Arc::new(move |state| observed.observe_news(state))) };
        let workers = WorkerParts {
            count: if is_paused { 0 } else { config.worker.count.into() },
            wake: wake.clone(),
            loops: loops.clone(),
            listener: config.worker.notify.then_some(listener),
        }
        .start(WorkerBuilder::new(
            database.clone(),
            worker_settings(config, &metrics, &liveness),
            config.retention(),
        ));
        let loops = LoopHealth::new(loops, liveness.clone(), config);
        let context = ProcessContext {
            config: config.clone(),
            database: database.clone(),
            wake: wake.clone(),
            metrics: metrics.clone(),
            loops: loops.clone(),
            alerting_beat: liveness.of("watch"),
            runtime_beat: liveness.of("runtime"),
        };
        let basic = Watchdog {
            config: config.clone(),
            role: if storage.is_some() { Role::Serve } else { Role::Worker },
            to: None,
            database: database.clone(),
            loops: loops.clone(),
            problems: problems.clone(),
            counts: metrics.watchdog(),
        };
        let tasks = TaskTracker::new();
        let watchdog = if is_paused {
            tracing::warn!("this installation is paused, and sends nothing until: surehook restore --resume");
            None
        } else {
            Arc::new(context).start_tasks(&loops.runner);
            watchdog::start(basic, watchdog, &tasks, loops.runner.child_token()).map_err(ServeError::Watchdog)?
        };
        // No request is served until the start is complete.
        let ready = Arc::new(AtomicBool::new(true));
        Ok(Self {
            workers,
            wake,
            metrics,
            loops,
            tasks,
            liveness,
            problems,
            storage,
            keeper: None,
            watchdog,
            ready,
            is_paused,
        })
    }

    fn start_health_checks(&self, database: &Database, config: &Config) {
        if self.is_paused {
            return;
        }
        let app = self.app(database, self.storage.as_ref());
        let config = config.clone();
        let loops = self.loops.clone();
        self.loops.runner.start(move || HealthChecks::new(app.clone(), &config, loops.clone()));
    }

    /// Returns the route that the check needs on the listener. A worker has no `storage`.
    fn start_self_check(
        &self,
        database: &Database,
        listeners: &Listeners,
        storage: Option<CheckedStorage>,
        config: &Config,
    ) -> Router {
        let route = CheckRoute::default();
        let router = route.router();
        // The check would stop at a crash point that a test has armed for its own push.
        if surehook_outbox::crash::is_watched() {
            return router;
        }
        let id = uuid::Uuid::new_v4();
        let listener = listeners.client();
        let process = Arc::new(CheckedProcess { id, database: database.clone(), listener, route, storage });
        let status = self.loops.self_check.clone();
        let problems = self.problems.clone();
        let config = config.clone();
        self.loops
            .runner
            .start(move || SelfCheck::new(Arc::clone(&process), status.clone(), problems.clone(), &config));
        router
    }

    fn lease(&self) -> Option<Lease> {
        self.keeper.as_ref().map(|keeper| keeper.lease.clone())
    }

    /// The use cases of this process. A worker has no `storage`.
    fn app(&self, database: &Database, storage: Option<&Storage>) -> App {
        let app = App::new(database.clone()).with_problems(self.problems.clone()).with_lease(self.lease());
        match storage {
            Some(storage) => app.with_storage(storage.clone().with_database(database.clone())),
            None => app,
        }
    }

    fn health(&self, database: &Database, config: &Config) -> Health {
        Health {
            database: database.clone(),
            metrics: self.metrics.clone(),
            loops: self.loops.clone(),
            storage: self.storage.as_ref().map(|storage| (storage.storage_id, storage.root.clone())),
            lease: self.lease(),
            problems: self.problems.clone(),
            ready: Arc::clone(&self.ready),
            endpoints_max: config.metrics.endpoints_max,
        }
    }

    /// Without a `grace` period, aborts the requests in flight.
    async fn stop(&self, grace: Option<Duration>) {
        self.ready.store(false, Ordering::SeqCst);
        self.loops.runner.begin_stop();
        self.tasks.close();
        let workers = async { if grace.is_none() { self.workers.stop_now().await } else { self.workers.stop().await } };
        let loops = async {
            let stopped = async { tokio::join!(self.loops.runner.stop(), self.tasks.wait()) };
            if tokio::time::timeout(grace.unwrap_or_default() + LOOPS_STOP_TIMEOUT, stopped).await.is_err() {
                tracing::error!("a background loop does not stop; exiting without it");
            }
        };
        tokio::join!(workers, loops);
        if let Some(watchdog) = &self.watchdog {
            watchdog.join().await;
        }
    }
}

impl Server {
    /// Starts Git over HTTP, capture and delivery, and returns once requests are accepted. On error nothing keeps
    /// running.
    pub async fn start(settings: ServeSettings) -> Result<Self, ServeError> {
        let ServeSettings { listen, database, data, watchdog, config } = settings;
        let program = surehook_core::config::git_program(&config.git.program);
        let git = Git::new(GitSettings { program, ..GitSettings::default() });
        let version = git.version().await?;
        if let Some(warning) = surehook_git::version::warning(&version) {
            tracing::warn!("{warning}");
        }
        store::prepare(&database).await?;
        let is_paused = pause::watch(&database).await? != PauseState::Sending;
        let public_url_route = public_url_router(store::installation::id(&database).await?);
        let storage = Storage::open(&data, &database).await?.with_git(git.clone());
        let listeners = Listeners::bind(Some(listen), &config).await?;
        let public_url = match config.public_url.as_str() {
            "" => surehook_core::config::urls::default_public_url(config.http.scheme(), listeners.address()),
            configured => configured.to_owned(),
        };
        let keeper = Keeper::open(&database, &storage, &public_url).await?;
        let mut engine = Engine::start(&database, Some(storage.clone()), &config, watchdog, is_paused)?;
        let wake = engine.wake.clone();
        let capturer =
            Capturer::new(database.clone(), storage.root.clone(), Arc::new(move || wake.wake()), Limits::default());
        let capturer = Arc::new(capturer.with_lease(keeper.lease.clone()));
        let preemption = Preemption::default();
        let drift = Drift::default();
        let backend = backend::Backend::new(
            database.clone(),
            &storage,
            Arc::clone(&capturer),
            preemption.clone(),
            drift.clone(),
            config.public_url.clone(),
            engine.problems.clone(),
        );
        let backend = Arc::new(backend);
        let service = GitService::reporting_to(engine.problems.clone(), git.clone(), backend, git_settings(&config));
        let checked = CheckedStorage { storage: storage.clone(), git: git.clone(), lease: keeper.lease.clone() };
        let context = StorageContext {
            config: config.clone(),
            database: database.clone(),
            wake: engine.wake.clone(),
            storage: storage.clone(),
            app: App::new(database.clone()).with_lease(Some(keeper.lease.clone())).with_storage(storage.clone()),
            git,
            capturer,
            preemption,
            drift,
            disks: disks::Disks::default(),
            metrics: engine.metrics.clone(),
            problems: engine.problems.clone(),
            self_check: engine.loops.self_check.clone(),
            scan_beat: engine.liveness.of("scan"),
            is_paused,
        };
        engine.keeper = Some(keeper.start(&engine.loops.runner, context));
        engine.start_health_checks(&database, &config);
        let router =
            web::router(&database, Some(&storage), &config, &engine).merge(service.router()).merge(public_url_route);
        let router = router.merge(engine.start_self_check(&database, &listeners, Some(checked), &config));
        let server = Self::listen(listeners, database, engine, Some(service), router, &config);
        tracing::info!(address = %server.address, public_url, storage = %storage.root.display(), git = %version, "serving");
        Ok(server)
    }

    /// Starts delivery alone; with an address also the API, `/healthz`, `/readyz` and `/metrics`.
    pub async fn start_worker(
        listen: Option<SocketAddr>,
        database: Database,
        config: Config,
        watchdog: Option<WatchdogSettings>,
    ) -> Result<Self, ServeError> {
        store::prepare(&database).await?;
        let is_paused = pause::watch(&database).await? != PauseState::Sending;
        let public_url_route = public_url_router(store::installation::id(&database).await?);
        let listeners = Listeners::bind(listen, &config).await?;
        let engine = Engine::start(&database, None, &config, watchdog, is_paused)?;
        engine.start_health_checks(&database, &config);
        let router =
            listen.map(|_| web::router(&database, None, &config, &engine).merge(public_url_route)).unwrap_or_default();
        let router = router.merge(engine.start_self_check(&database, &listeners, None, &config));
        let server = Self::listen(listeners, database, engine, None, router, &config);
        tracing::info!(workers = config.worker.count, "delivering");
        Ok(server)
    }

    fn listen(
        listeners: Listeners,
        database: Database,
        engine: Engine,
        git: Option<GitService>,
        router: Router,
        config: &Config,
    ) -> Self {
        let address = listeners.address();
        let closing = CancellationToken::new();
        let http = tokio::spawn(listeners.serve(router, engine.health(&database, config), closing.clone()));
        Self { address, database, engine, git, http: Some(http), closing, grace: config.grace() }
    }

    /// Shuts down gracefully: gives work in flight the grace period, joins every task and closes the pool. Idempotent.
    pub async fn stop(&mut self) {
        self.engine.ready.store(false, Ordering::SeqCst);
        let grace = self.grace;
        let pushes = async {
            if let Some(git) = &self.git {
                git.stop(grace).await;
            }
        };
        tokio::join!(pushes, self.engine.stop(Some(grace)));
        self.release_lease().await;
        self.close_http(Duration::from_secs(2)).await;
        self.database.close().await;
    }

    /// Aborts requests and pushes in flight. Accepted pushes are delivered after the next start.
    pub async fn stop_now(&mut self) {
        self.abort_work().await;
        self.close_http(Duration::ZERO).await;
        self.database.close().await;
    }

    /// Stops everything except the listener and the pool.
    async fn abort_work(&self) {
        let pushes = async {
            if let Some(git) = &self.git {
                let _ = tokio::time::timeout(Duration::from_secs(2), git.stop(Duration::ZERO)).await;
            }
        };
        tokio::join!(pushes, self.engine.stop(None));
        self.release_lease().await;
    }

    async fn release_lease(&self) {
        if let Some(keeper) = &self.engine.keeper {
            keeper.stop().await;
        }
    }

    /// Closes idle connections immediately, and active ones after `wait` at the latest.
    async fn close_http(&mut self, wait: Duration) {
        self.closing.cancel();
        if let Some(mut http) = self.http.take()
            && tokio::time::timeout(wait, &mut http).await.is_err()
        {
            http.abort();
            // Only the abort itself is awaited.
            let _ = http.await;
        }
    }
}

/// Lets the test that started this process step its periodic tasks.
#[cfg(feature = "crash-points")]
fn enable_loop_control() {
    if let Some(directory) = surehook_core::config::loop_control()
        && let Err(error) = surehook_outbox::internal::periodic::remote_control::listen(&directory)
    {
        tracing::error!(%error, "cannot listen for the test's loop control");
    }
}

fn git_settings(config: &Config) -> GitHttpSettings {
    GitHttpSettings {
        fetches_max: config.git.fetches_max,
        pushes_max: config.git.pushes_max,
        pack_bytes_max: config.git.pack_bytes_max,
        ref_name_bytes_max: store::repositories::cursors::REF_NAME_BYTES_MAX,
        hold_max: Duration::from_secs(config.git.hold_max_s),
        ..GitHttpSettings::default()
    }
}
