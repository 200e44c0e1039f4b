//! The loop that runs the health checks.

use std::time::Duration;

use surehook_app::App;
use surehook_app::doctor::monitor::Monitor;
use surehook_capture::alerting::loops::LoopHealth;
use surehook_outbox::internal::LogThrottle;
use surehook_outbox::supervision::loops::LoopProgress;
use surehook_outbox::{DatabaseError, crash, error_chain};
use tokio_util::sync::CancellationToken;

/// The checks run once in this many intervals of the alerting loop.
const ALERT_INTERVALS: u32 = 3;
/// The alerts of a process expire unless it renews them within three minutes.
const INTERVAL_MAX: Duration = Duration::from_secs(60);

pub(super) async fn run(
    app: App,
    alert_interval: Duration,
    loops: LoopHealth,
    progress: LoopProgress,
    stop: CancellationToken,
) {
    let every = alert_interval.saturating_mul(ALERT_INTERVALS).min(INTERVAL_MAX);
    let mut monitor = Monitor::new(app);
    let mut failures = LogThrottle::default();
    let repeat = async {
        // The first interval lets the other loops catch up after a start.
        let mut result: Result<(), DatabaseError> = Ok(());
        loop {
            loops.record("health", result.is_ok());
            match result {
                Ok(()) => failures.reset(),
                Err(error) if failures.record_failure() => {
                    tracing::warn!(error = %error_chain(&error), "cannot run the health checks; retrying");
                }
                Err(_) => {}
            }
            progress.mark_idle();
            // An early retry keeps one failure from counting as a loop that keeps failing.
            crash::interval("health", if failures.failures() > 0 { every / ALERT_INTERVALS } else { every }).await;
            progress.mark_busy();
            result = monitor.run_once().await;
            loops.record_failing_checks(monitor.failing());
        }
    };
    stop.run_until_cancelled(repeat).await;
}
