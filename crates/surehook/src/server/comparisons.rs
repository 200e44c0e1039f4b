//! The task that compares the pull requests of forge connections when they are due. The schedule is in the database.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_app::forges::comparison;
use surehook_runtime::DatabaseError;
use surehook_runtime::memory::listings_max;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, PeriodicTask, TaskSpec};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::context::{DISPATCH_OVERDUE_AFTER, StorageContext};

/// The interval between checks for due comparisons.
const TICK: Duration = Duration::from_secs(1);
const CLEAN_EVERY: Duration = Duration::from_secs(3600);

/// Starts a subtask for each comparison, so that a hung forge delays no other.
pub(super) struct PullRequestComparisons {
    context: Arc<StorageContext>,
    subtasks: JoinSet<(Uuid, Result<(), DatabaseError>)>,
    /// The connections that have a subtask.
    running: Vec<Uuid>,
    /// Limits the subtasks that hold a list of pull requests.
    turns: Arc<Semaphore>,
    /// Webhooks may have been missed before a start, or while the database was unavailable.
    is_forced: bool,
    cleaned_at: Option<Instant>,
}

impl PullRequestComparisons {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self {
            context,
            subtasks: JoinSet::new(),
            running: Vec::new(),
            turns: Arc::new(Semaphore::new(listings_max())),
            is_forced: true,
            cleaned_at: None,
        }
    }

    /// Returns the error of a subtask that has finished.
    fn join_finished(&mut self) -> Result<(), DatabaseError> {
        let mut outcome = Ok(());
        while let Some(joined) = self.subtasks.try_join_next() {
            match joined {
                Ok((connection_id, finished)) => {
                    self.running.retain(|id| *id != connection_id);
                    outcome = outcome.and(finished);
                }
                Err(error) => std::panic::resume_unwind(error.into_panic()),
            }
        }
        outcome
    }

    async fn start_due(&mut self) -> Result<(), DatabaseError> {
        if self.is_forced {
            comparison::request_all(&self.context.app).await?;
        }
        for run in comparison::claim_due(&self.context.app, &self.running).await? {
            let app = self.context.app.clone();
            self.running.push(run.connection_id);
            let turns = Arc::clone(&self.turns);
            self.subtasks.spawn(async move {
                let _turn = turns.acquire().await;
                (run.connection_id, comparison::run(&app, run).await)
            });
        }
        if self.cleaned_at.is_none_or(|at| at.elapsed() > CLEAN_EVERY) {
            comparison::remove_expired(&self.context.app).await?;
            self.cleaned_at = Some(Instant::now());
        }
        Ok(())
    }
}

impl PeriodicTask for PullRequestComparisons {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "recovery",
            on_stall: OnStall::Report(DISPATCH_OVERDUE_AFTER),
            ..TaskSpec::new("pull_requests", TICK, "cannot compare pull requests")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let finished = self.join_finished();
        let started = self.start_due().await;
        self.is_forced = started.is_err();
        started.and(finished).map(|()| NextRun::AfterInterval)
    }

    fn precondition(&self) -> Option<Condition> {
        Some(self.context.has_forges())
    }

    async fn finish(&mut self) {
        self.subtasks.shutdown().await;
    }
}
