//! The loop that lists the repositories of forge connections when they are due. The schedule is in the database.

use std::time::{Duration, Instant};

use surehook_app::App;
use surehook_app::forges::listing;
use surehook_outbox::internal::LogThrottle;
use surehook_outbox::{DatabaseError, error_chain};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The interval between checks for due listings.
const TICK: Duration = Duration::from_millis(500);
const CLEAN_EVERY: Duration = Duration::from_secs(60);

/// Runs until stopped. Each connection has its own task, so a hung forge delays no other. Interrupted listings remain due.
pub(super) async fn run(app: App, alert_after: Duration, stop: CancellationToken) {
    let mut running = JoinSet::new();
    let mut failures = LogThrottle::default();
    let mut cleaned_at = Instant::now();
    stop.run_until_cancelled(async {
        loop {
            let mut started = start_due(&app, alert_after, &mut running).await;
            if started.is_ok() && cleaned_at.elapsed() > CLEAN_EVERY {
                started = listing::drop_unused_clients(&app).await;
                cleaned_at = Instant::now();
            }
            match started {
                Ok(()) => failures.reset(),
                Err(error) if failures.record_failure() => {
                    tracing::warn!(error = %error_chain(&error), "cannot schedule forge listings; retrying");
                }
                Err(_) => {}
            }
            tokio::select! {
                // After a panic, the supervisor restarts the loop with a backoff.
                Some(finished) = running.join_next() => if finished.is_err() { return },
                () = tokio::time::sleep(TICK) => {}
            }
        }
    })
    .await;
    running.shutdown().await;
}

async fn start_due(app: &App, alert_after: Duration, running: &mut JoinSet<()>) -> Result<(), DatabaseError> {
    while let Some(claim) = listing::claim_due(app).await? {
        let app = app.clone();
        running.spawn(async move {
            if let Err(error) = listing::run(&app, &claim, false, alert_after).await {
                tracing::warn!(forge = claim.forge.name, %error, "listing failed; will retry");
            }
        });
    }
    Ok(())
}
