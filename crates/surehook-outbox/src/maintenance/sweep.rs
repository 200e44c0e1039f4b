//! The sweep: keeps week partitions ahead, ends the work of removed endpoints, and frees what waits for a time that was a
//! mistake. Runs on a timer, safe to run twice.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::error::error_chain;
use crate::store::{Database, DatabaseError, repeats, upkeep, windows};
use crate::supervision::loops::Pulse;

/// How often it runs.
const EVERY: Duration = Duration::from_secs(60);

/// Sweeps until stopped. A failure is logged and tried again at the next turn.
pub async fn run(database: Database, pulse: Pulse, stop: CancellationToken) {
    while !stop.is_cancelled() {
        pulse.works();
        if let Err(error) = sweep(&database).await {
            tracing::warn!(error = %error_chain(&error), "the sweep failed; it runs again in a minute");
        }
        pulse.rests();
        tokio::select! {
            () = tokio::time::sleep(EVERY) => {}
            () = stop.cancelled() => {}
        }
    }
}

/// One turn.
pub async fn sweep(database: &Database) -> Result<(), DatabaseError> {
    let session = database.session().await?;
    let made = upkeep::ensure_partitions(&session).await?;
    if made > 0 {
        tracing::info!(partitions = made, "made storage for the weeks to come");
    }
    repeats::detect_restore(&session).await?;
    windows::sweep(&session).await?;
    upkeep::forget_lost_workers(&session).await?;
    let mended = upkeep::mend_times(&session).await?;
    if mended > 0 {
        tracing::warn!(
            lanes = mended,
            "lanes waited for a time that no rule sets, as after the clock of the database was set back; they are due now"
        );
    }
    let cancelled = upkeep::cancel_removed(&session, None).await?.deliveries;
    if cancelled > 0 {
        tracing::info!(deliveries = cancelled, "cancelled what was still queued for removed endpoints");
    }
    Ok(())
}
