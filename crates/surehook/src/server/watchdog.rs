//! Starts the watchdog, and the task that shows it that the main runtime is responsive.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use surehook_app::alerts::watchdog::Watchdog;
use surehook_outbox::http::direct::Direct;
use surehook_runtime::Database;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, PeriodicTask, TaskSpec};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::context::ProcessContext;

const BEAT_EVERY: Duration = Duration::from_secs(1);

/// The resources of a watchdog with a configured destination.
#[derive(Debug)]
pub(crate) struct WatchdogSettings {
    /// The destination of its alerts.
    pub to: Direct,
    /// An unused pool, so that its connections run on the watchdog's thread. The watchdog closes it.
    pub database: Database,
}

/// The watchdog's thread. Dropping this cancels it.
pub(super) struct WatchdogThread {
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
    _stop: DropGuard,
}

/// With `settings`, the watchdog gets its own thread, runtime and connection, so that it survives a stall of the main
/// runtime. Otherwise it is a task that needs no further connection.
pub(super) fn start(
    watchdog: Watchdog,
    settings: Option<WatchdogSettings>,
    tasks: &TaskTracker,
    stop: CancellationToken,
) -> std::io::Result<Option<WatchdogThread>> {
    let Some(WatchdogSettings { to, database }) = settings else {
        tasks.spawn(watchdog.run(stop));
        return Ok(None);
    };
    let watchdog = Watchdog { to: Some(to), database: database.clone(), ..watchdog };
    let until = stop.clone();
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(async {
            watchdog.run(until).await;
            database.close().await;
        }),
        Err(error) => tracing::error!(%error, "cannot start the watchdog's runtime"),
    };
    let thread = std::thread::Builder::new().name("watchdog".into()).spawn(run)?;
    Ok(Some(WatchdogThread { thread: Mutex::new(Some(thread)), _stop: stop.drop_guard() }))
}

impl WatchdogThread {
    /// Waits for the thread, which must have been cancelled.
    pub(super) async fn join(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic has already been logged.
            let _ = surehook_core::blocking::run(move || thread.join()).await;
        }
    }
}

/// Shows that the runtime runs its tasks.
pub(super) struct RuntimeBeat {
    pub(super) context: Arc<ProcessContext>,
}

impl PeriodicTask for RuntimeBeat {
    type Error = Infallible;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            on_stall: OnStall::ExportAge(self.context.runtime_beat.clone()),
            ..TaskSpec::new("runtime", BEAT_EVERY, "cannot record that the runtime responds")
        }
    }

    /// The start of an iteration is the sign of life.
    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, Infallible> {
        Ok(NextRun::AfterInterval)
    }
}
