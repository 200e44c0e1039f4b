//! The task that lists the repositories of forge connections when they are due. The schedule is in the database.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_app::forges::listing;
use surehook_runtime::DatabaseError;
use surehook_runtime::memory::listings_max;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec, resume_panic};
use tokio::task::JoinSet;

use super::context::{DISPATCH_OVERDUE_AFTER, StorageContext};

/// The interval between checks for due listings.
const TICK: Duration = Duration::from_millis(500);
const CLEAN_EVERY: Duration = Duration::from_secs(60);

/// Starts a subtask for each listing that fits in memory, so that a hung forge delays no other.
/// Interrupted listings remain due.
pub(super) struct ForgeListings {
    context: Arc<StorageContext>,
    running: JoinSet<()>,
    cleaned_at: Instant,
}

impl ForgeListings {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self { context, running: JoinSet::new(), cleaned_at: Instant::now() }
    }
}

impl PeriodicTask for ForgeListings {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            // A health check reports listings that are overdue.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(DISPATCH_OVERDUE_AFTER),
            ..TaskSpec::new("forges", TICK, "cannot schedule forge listings")
        }
    }

    async fn run_once(&mut self, progress: &LoopProgress) -> Result<NextRun, DatabaseError> {
        while let Some(joined) = self.running.try_join_next() {
            resume_panic(joined);
        }
        while self.running.len() < listings_max()
            && let Some(claim) = listing::claim_due(&self.context.app).await?
        {
            // With many connections, another one can always be due.
            progress.mark_busy();
            let app = self.context.app.clone();
            let alert_after = Duration::from_secs(self.context.config.follow.alert_after_s);
            self.running.spawn(async move {
                if let Err(error) = listing::run(&app, &claim, false, alert_after).await {
                    tracing::warn!(forge = claim.forge.name, %error, "listing failed; will retry");
                }
            });
        }
        if self.cleaned_at.elapsed() > CLEAN_EVERY {
            self.cleaned_at = Instant::now();
            listing::drop_unused_clients(&self.context.app).await?;
        }
        Ok(NextRun::AfterInterval)
    }

    async fn wake_up(&mut self) {
        let Some(joined) = self.running.join_next().await else { return std::future::pending().await };
        resume_panic(joined);
    }

    fn precondition(&self) -> Option<Condition> {
        Some(self.context.has_forges())
    }

    async fn finish(&mut self) {
        self.running.shutdown().await;
    }
}
