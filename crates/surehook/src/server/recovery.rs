//! The loop that recovers missed webhooks from GitHub, notices outages for the other forges, and deletes the expired ids of inbound webhooks.

use std::time::Duration;

use surehook_app::App;
use surehook_app::forges::recovery;
use surehook_outbox::crash;
use surehook_outbox::internal::LogThrottle;
use tokio_util::sync::CancellationToken;

const EVERY: Duration = Duration::from_secs(5);

pub(super) async fn run(app: App, retention_days: u16, record: impl Fn(bool), stop: CancellationToken) {
    let repeat = async {
        // Webhooks may have been missed before a start, or while the database was unavailable.
        let mut failures = LogThrottle::default();
        let mut is_forced = true;
        loop {
            let recovered = recovery::run_due(&app, is_forced).await;
            let removed = recovery::remove_expired(&app, retention_days).await;
            // A run that keeps failing must not repeat its requests at every iteration.
            is_forced = removed.is_err();
            let result = recovered.and(removed);
            record(result.is_ok());
            match result {
                Ok(()) => failures.reset(),
                Err(error) if failures.record_failure() => tracing::warn!(%error, "cannot recover webhooks; retrying"),
                Err(_) => {}
            }
            crash::interval("recovery", EVERY).await;
        }
    };
    // Beside the recovery, because a hung GitHub is not an outage of this server.
    let beat = async {
        let mut failures = LogThrottle::default();
        loop {
            match recovery::beat(&app).await {
                Ok(()) => failures.reset(),
                Err(error) if failures.record_failure() => {
                    tracing::warn!(%error, "cannot record that webhooks are accepted; retrying");
                }
                Err(_) => {}
            }
            tokio::time::sleep(EVERY).await;
        }
    };
    stop.run_until_cancelled(async { tokio::join!(repeat, beat) }).await;
}
