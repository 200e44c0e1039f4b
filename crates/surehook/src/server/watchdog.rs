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
use tokio_util::sync::CancellationToken;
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

/// The watchdog's thread or task. It outlasts the other loops, so that it can report why they were stopped. Dropping this
/// cancels it.
pub(super) struct RunningWatchdog {
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
    task: TaskTracker,
    stop: CancellationToken,
}

/// With `settings`, the watchdog gets its own thread, runtime and connection, so that it survives a stall of the main
/// runtime. Otherwise it is a task that needs no further connection.
pub(super) fn start(watchdog: Watchdog, settings: Option<WatchdogSettings>) -> std::io::Result<RunningWatchdog> {
    let stop = CancellationToken::new();
    let running = RunningWatchdog { thread: Mutex::new(None), task: TaskTracker::new(), stop: stop.clone() };
    let Some(WatchdogSettings { to, database }) = settings else {
        running.task.spawn(watchdog.run(stop));
        return Ok(running);
    };

    let watchdog = Watchdog { to: Some(to), database: database.clone(), ..watchdog };
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(async {
            watchdog.run(stop).await;
            database.close().await;
        }),
        Err(error) => tracing::error!(%error, "cannot start the watchdog's runtime"),
    };
    *running.thread.lock() = Some(std::thread::Builder::new().name("watchdog".into()).spawn(run)?);
    Ok(running)
}

impl RunningWatchdog {
    /// Waits for its last messages. Idempotent.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.task.close();
        self.task.wait().await;
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic has already been logged.
            let _ = surehook_core::blocking::run(move || thread.join()).await;
        }
    }
}

impl Drop for RunningWatchdog {
    fn drop(&mut self) {
        self.stop.cancel();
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
