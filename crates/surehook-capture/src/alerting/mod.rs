//! Alerting. The [`monitor`] sends alerts through the outbox, on their own lanes; the [`watchdog`] sends them directly.

pub mod heartbeat;
pub mod loops;
pub mod monitor;
pub mod watchdog;

use std::time::Duration;

use surehook_core::config::file::AlertsConfig;
pub use surehook_core::model::runbook;
use surehook_outbox::internal::LogThrottle;
use surehook_outbox::supervision::liveness::LoopLiveness;
use surehook_outbox::{Database, Wake, crash};
use tokio_util::sync::CancellationToken;

use self::monitor::WatchSettings;
use crate::payload::alert::{Origin, render};

/// Runs the monitor until stopped. `node` identifies this process in alerts.
pub async fn run(
    database: Database,
    wake: Wake,
    node: String,
    config: AlertsConfig,
    beat: LoopLiveness,
    stop: CancellationToken,
) {
    let origin = Origin { node, runbook_url: config.runbook_url.clone(), public_url: String::new() };
    run_as(origin, database, wake, config, beat, |_| (), stop).await;
}

/// Like [`run`], with links to the dashboard. `record` is called with whether each check succeeded.
pub async fn run_as(
    origin: Origin,
    database: Database,
    wake: Wake,
    config: AlertsConfig,
    beat: LoopLiveness,
    record: impl Fn(bool),
    stop: CancellationToken,
) {
    let mut failures = LogThrottle::default();
    let settings = WatchSettings {
        oldest_pending_s: config.oldest_pending_s,
        worker_stuck_s: config.worker_stuck_s,
        drift_quiet_s: config.drift_quiet_s,
        mute: config.mute,
    };
    let every = Duration::from_secs(config.every_s.max(1));
    while !stop.is_cancelled() {
        beat.beat();
        let result = monitor::watch(&database, &settings, |alert| render(alert, &origin)).await;
        record(result.is_ok());
        match result {
            Ok(watched) => {
                failures.reset();
                if watched.told > 0 {
                    wake.wake();
                }
            }
            Err(error) if failures.record_failure() => {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, failures = failures.failures(), "cannot check for alerts; retrying");
            }
            Err(_) => {}
        }
        beat.mark_idle();
        stop.run_until_cancelled(crash::interval("alerting", every)).await;
    }
}
