//! Captures every repository at startup and then periodically, to find ref updates that no push reported: after a
//! crash, `git update-ref`, or a push that bypassed the hook.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_outbox::supervision::liveness::LoopLiveness;
use surehook_outbox::{Database, DatabaseError, crash};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::drift::Drift;
use crate::capture::capturer::{CaptureError, Captured, Capturer};
use crate::repository::hosted::Storage;
use crate::store::alerts::{self, AlertChange, AlertKind};
use crate::store::remotes;
use crate::store::repositories::{self, Origin};

/// The scan of one storage.
#[derive(Clone)]
pub(super) struct Scan {
    pub(super) capturer: Arc<Capturer>,
    pub(super) storage: Storage,
    pub(super) database: Database,
    pub(super) drift: Drift,
    pub(super) beat: LoopLiveness,
}

type ScanResults = Vec<(Uuid, Result<Captured, CaptureError>)>;

impl Scan {
    /// Scans until stopped.
    pub(super) async fn run(self, every: Duration, stop: CancellationToken) {
        // The first scan finds updates made while the server was down, which are not drift.
        let mut is_first = true;
        loop {
            self.beat.beat();
            let started = Instant::now();
            tokio::select! {
                outcome = self.scan_once() => match outcome {
                    Ok(outcomes) => {
                        self.report(&outcomes, (!is_first).then_some(started)).await;
                        is_first = false;
                    }
                    Err(error) => {
                        tracing::warn!(error = &error as &dyn std::error::Error, "cannot start the scan; retrying");
                    }
                },
                // Cancelling is safe: the next scan finds any uncommitted updates.
                () = stop.cancelled() => break,
            }
            if stop.run_until_cancelled(crash::interval("scan", every)).await.is_none() {
                break;
            }
        }
        self.beat.mark_idle();
    }

    /// An unavailable storage raises one alert, not one per repository.
    async fn scan_once(&self) -> Result<ScanResults, CaptureError> {
        let storage_id = self.storage.storage_id;
        if let Err(reason) = self.storage.check() {
            if repositories::mark_storage_unavailable(&self.database, storage_id, &reason).await? == AlertChange::Opened
            {
                tracing::error!(%storage_id, reason, "the storage is unavailable; its repositories are not served or captured");
            }
            return Ok(ScanResults::new());
        }
        if repositories::mark_storage_available(&self.database, storage_id).await? == AlertChange::Resolved {
            tracing::info!(%storage_id, "the storage is available again");
        }
        self.capturer.scan(storage_id).await
    }

    /// Logs the outcomes. With `scanned_at`, the start of the scan, its findings are candidates for drift.
    async fn report(&self, outcomes: &ScanResults, scanned_at: Option<Instant>) {
        for (repository_id, events) in self.drift.confirm(scanned_at) {
            if let Err(error) = self.alert(repository_id, events).await {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(%repository_id, error, "cannot open a drift alert");
            }
        }
        for (repository_id, outcome) in outcomes {
            match outcome {
                Ok(result) if result.events > 0 => {
                    let events = result.events;
                    tracing::info!(%repository_id, events, "the scan captured ref updates that no push reported");
                    if let Some(scanned_at) = scanned_at {
                        self.drift.found(*repository_id, scanned_at, events);
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    let error = error as &dyn std::error::Error;
                    tracing::warn!(%repository_id, error, "cannot capture the repository");
                }
            }
        }
    }

    /// Opens a drift alert, except for imported and followed repositories, which change without a push.
    async fn alert(&self, repository_id: Uuid, events: usize) -> Result<(), DatabaseError> {
        let Some(repository) = repositories::find_by_id(&self.database, repository_id).await? else { return Ok(()) };
        let session = self.database.session().await?;
        if repository.origin != Origin::Hosted || remotes::is_mirror(&session, repository_id).await? {
            return Ok(());
        }
        let name = &repository.name;
        let changes = if events == 1 { "1 ref update".to_owned() } else { format!("{events} ref updates") };
        let details = format!("{name}: the scan found {changes} made without a push to this server");
        let change = alerts::open(&session, AlertKind::Drift, &repository_id.to_string(), name, &details).await?;
        if change == AlertChange::Opened {
            tracing::warn!(repository = %name, events, "refs changed without a push; opened a drift alert");
        }
        Ok(())
    }
}
