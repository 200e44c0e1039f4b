//! The watchdog's thread, and the heartbeat that shows it that the main runtime is responsive.

use std::time::Duration;

use parking_lot::Mutex;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::supervision::liveness::LoopLiveness;
use surehook_outbox::{Database, Liveness};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::alerting::watchdog::Watchdog;
use crate::config::file::Config;
use crate::telemetry::metrics::Metrics;

/// The watchdog's resources.
#[derive(Debug)]
pub struct WatchdogSettings {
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

impl WatchdogThread {
    pub(super) fn start(
        settings: WatchdogSettings,
        config: &Config,
        liveness: &Liveness,
        metrics: &Metrics,
        stop: &CancellationToken,
    ) -> std::io::Result<Self> {
        let mut watchdog = config.watchdog.clone();
        if watchdog.name.is_empty() {
            watchdog.name = crate::config::node_name();
        }
        let watchdog = Watchdog {
            config: watchdog,
            to: settings.to,
            database: settings.database,
            liveness: liveness.clone(),
            runbook_url: config.alerts.runbook_url.clone(),
            counts: metrics.watchdog(),
        };
        let stop = stop.child_token();
        let until = stop.clone();
        let thread = std::thread::Builder::new().name("watchdog".into()).spawn(move || watchdog.run(&until))?;
        Ok(Self { thread: Mutex::new(Some(thread)), _stop: stop.drop_guard() })
    }

    /// Waits for the thread, which must have been cancelled.
    pub(super) async fn join(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread {
            // A panic has already been logged.
            let _ = crate::blocking::run(move || thread.join()).await;
        }
    }
}

/// Shows that the runtime runs its tasks.
pub(super) async fn runtime_heartbeat(beat: LoopLiveness, stop: CancellationToken) {
    while !stop.is_cancelled() {
        beat.beat();
        stop.run_until_cancelled(tokio::time::sleep(Duration::from_secs(1))).await;
    }
    beat.mark_idle();
}
