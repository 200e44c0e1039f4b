//! The loop that checks build deadlines, and reads statuses from forges. A health check notices if either stops.

use std::time::Duration;

use surehook_app::expectations::{Checker, read_forges};
use surehook_outbox::internal::LogThrottle;
use surehook_outbox::supervision::loops::LoopProgress;
use surehook_outbox::{crash, error_chain};
use tokio_util::sync::CancellationToken;

const EVERY: Duration = Duration::from_secs(2);

pub(super) async fn run(mut checker: Checker, progress: LoopProgress, stop: CancellationToken) {
    let (database, storage_id) = checker.scope();
    // Separate, so that a slow forge delays no other deadline.
    let read = async {
        let mut failures = LogThrottle::default();
        loop {
            match read_forges(&database, storage_id).await {
                Ok(()) => failures.reset(),
                Err(error) if failures.record_failure() => {
                    tracing::warn!(error = %error_chain(&error), "cannot store statuses from forges; retrying");
                }
                Err(_) => {}
            }
            crash::interval("forge_statuses", EVERY).await;
        }
    };
    let check = async {
        let mut failures = LogThrottle::default();
        loop {
            progress.mark_busy();
            match checker.run_once().await {
                Ok(()) => failures.reset(),
                Err(error) if failures.record_failure() => {
                    tracing::warn!(error = %error_chain(&error), "cannot check build deadlines; retrying");
                }
                Err(_) => {}
            }
            progress.mark_idle();
            crash::interval("builds", EVERY).await;
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = read => {}
        () = check => {}
    }
}
