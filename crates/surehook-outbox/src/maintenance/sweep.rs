//! The periodic sweep: creates upcoming partitions, cancels deliveries to removed endpoints, finishes the rotations
//! that are due, and corrects times in the future and lagging sequences. It is idempotent.

use std::time::Duration;

use surehook_runtime::postgres::pause;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStop, PeriodicTask, TaskSpec, run_unsupervised};
use surehook_runtime::{Database, DatabaseError};
use tokio_util::sync::CancellationToken;

use crate::store::endpoints::{cancellation, rotations};
use crate::store::installation::{clock, sequences};
use crate::store::lanes::{concurrency, repeats, workers};
use crate::store::publishing::unmatched;
use crate::store::retention::{self, partition_roles};

/// How often it runs.
const EVERY: Duration = Duration::from_secs(60);

/// Sweeps every minute until stopped. A failure is logged and retried.
/// Without a worker, the process has no record that shows its role to `doctor`.
pub(crate) async fn run(database: Database, has_worker: bool, progress: LoopProgress, stop: CancellationToken) {
    run_unsupervised(Sweep { database, has_worker, is_role_checked: false }, progress, stop).await;
}

struct Sweep {
    database: Database,
    has_worker: bool,
    is_role_checked: bool,
}

impl Sweep {
    /// Warns once if nobody can create partitions, long before the existing ones run out.
    async fn check_role(&mut self) -> Result<(), DatabaseError> {
        if self.has_worker && self.is_role_checked {
            return Ok(());
        }
        let session = self.database.session().await?;
        if !self.has_worker {
            partition_roles::note_check(&session).await?;
        }
        if !self.is_role_checked
            && let Some(missing) = partition_roles::of_workers_and_caller(&session).await?
        {
            tracing::warn!("{}. {}", missing.problem(), missing.remedy());
        }
        self.is_role_checked = true;
        Ok(())
    }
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
        let checked = self.check_role().await;
        sweep(&self.database).await?;
        checked?;
        pause::refresh(&self.database, &self.database.session().await?).await?;
        Ok(NextRun::AfterInterval)
    }
}

/// Sweeps once.
pub async fn sweep(database: &Database) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let corrected = clock::correct_outbox_times(&mut session).await;
    let created = retention::ensure_partitions(&session).await?;
    if created > 0 {
        tracing::info!(partitions = created, "created upcoming partitions");
    }
    repeats::detect_failover(&session).await?;
    sequences::advance_lagging(&session).await?;
    concurrency::sweep(&session).await?;
    workers::forget_lost_workers(&session).await?;
    unmatched::merge(&session).await?;
    let cancelled = cancellation::cancel_removed(&session, None).await?.deliveries;
    if cancelled > 0 {
        tracing::info!(deliveries = cancelled, "cancelled pending deliveries to removed endpoints");
    }
    rotations::finish_due(&mut session).await?;
    corrected
}
