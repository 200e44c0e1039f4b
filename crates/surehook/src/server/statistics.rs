//! The loop that rolls up statistics.

use std::time::Duration;

use surehook_outbox::store::history::statistics::roll_up;
use surehook_outbox::supervision::loops::LoopProgress;
use surehook_outbox::{Database, crash, error_chain};
use tokio_util::sync::CancellationToken;

/// Also the interval between samples of the backlog.
const EVERY: Duration = Duration::from_secs(5);

pub(super) async fn run(database: Database, progress: LoopProgress, stop: CancellationToken) {
    let mut is_failing = false;
    let repeat = async {
        loop {
            progress.mark_busy();
            let result = roll_up(&database).await;
            progress.mark_idle();
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(error = %error_chain(error), "cannot roll up statistics; retrying");
            }
            is_failing = result.is_err();
            if !matches!(result, Ok(true)) {
                crash::interval("statistics", EVERY).await;
            }
        }
    };
    stop.run_until_cancelled(repeat).await;
}
