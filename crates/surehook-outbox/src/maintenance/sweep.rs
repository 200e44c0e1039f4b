//! The periodic sweep: creates upcoming partitions, cancels deliveries to removed endpoints, and corrects times
//! in the future. It is idempotent.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::store::{Database, DatabaseError, clock, concurrency, maintenance, repeats};
use crate::supervision::loops::LoopProgress;
use crate::supervision::periodic::{NextRun, OnFailure, OnStop, PeriodicTask, TaskSpec, run_unsupervised};

/// How often it runs.
const EVERY: Duration = Duration::from_secs(60);

/// Sweeps every minute until stopped. A failure is logged and retried.
pub async fn run(database: Database, progress: LoopProgress, stop: CancellationToken) {
    run_unsupervised(Sweep { database }, progress, stop).await;
}

struct Sweep {
    database: Database,
}

impl PeriodicTask for Sweep {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            on_failure: OnFailure::LogOnly,
            on_stop: OnStop::Finish,
            ..TaskSpec::new("sweep", EVERY, "the sweep failed")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        sweep(&self.database).await?;
        Ok(NextRun::AfterInterval)
    }
}

/// Sweeps once.
pub async fn sweep(database: &Database) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let corrected = clock::correct_times(&mut session, clock::OUTBOX_TIMES).await;
    let created = maintenance::ensure_partitions(&session).await?;
    if created > 0 {
        tracing::info!(partitions = created, "created upcoming partitions");
    }
    repeats::detect_restore(&session).await?;
    concurrency::sweep(&session).await?;
    maintenance::forget_lost_workers(&session).await?;
    let cancelled = maintenance::cancel_removed(&session, None).await?.deliveries;
    if cancelled > 0 {
        tracing::info!(deliveries = cancelled, "cancelled pending deliveries to removed endpoints");
    }
    corrected
}
