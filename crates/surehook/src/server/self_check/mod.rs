//! The task that runs the self-check: starts rounds, judges them, and reports a failure that lasts.
//!
//! A round is never abandoned, because its threads, processes and statements would go on waiting. While one is overdue,
//! no other starts, and each iteration counts as a failure.

mod report;
mod round;
mod routes;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_core::config::file::Config;
use surehook_core::model::problem::LocalProblems;
use surehook_core::model::self_check::{Dependency, RoundOutcome, SelfCheckStatus, Step};
use surehook_outbox::internal::periodic::{LoopProgress, NextRun, OnStop, PeriodicTask, TaskSpec, resume_panic};
use surehook_store::self_checks;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use self::report::{DatabaseState, Reporter};
use self::round::{Cause, StepLog};
pub(super) use self::round::{CheckedProcess, CheckedStorage};
pub(super) use self::routes::CheckRoute;

const EVERY: Duration = Duration::from_secs(20);
/// The time that a round may take, and the time between two failures.
const DEADLINE: Duration = Duration::from_secs(10);
/// The other loops first catch up after a start.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// The time allowed at shutdown for the running round.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The time allowed at shutdown for deleting the result. `doctor` warns about one that is left behind.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);
const OVERDUE_POLL_EVERY: Duration = Duration::from_millis(250);

pub(super) struct SelfCheck {
    process: Arc<CheckedProcess>,
    status: SelfCheckStatus,
    reporter: Reporter,
    first_delay: Option<Duration>,
    overdue: Option<RunningRound>,
    /// The database was down at the latest failure.
    was_database_down: bool,
}

struct RunningRound {
    task: AbortOnDropHandle<Result<(), Cause>>,
    log: StepLog,
}

impl SelfCheck {
    pub(super) fn new(
        process: Arc<CheckedProcess>,
        status: SelfCheckStatus,
        problems: LocalProblems,
        config: &Config,
    ) -> Self {
        // The first heartbeat waits for the first round.
        let first_delay = config.alerts.heartbeat_url.0.is_empty().then_some(FIRST_DELAY);
        let reporter = Reporter::new(Arc::clone(&process), problems);
        Self { process, status, reporter, first_delay, overdue: None, was_database_down: false }
    }

    fn start_round(&self) -> RunningRound {
        let log = StepLog::default();
        let task = tokio::spawn(Box::pin(round::run(Arc::clone(&self.process), log.clone())));
        RunningRound { task: AbortOnDropHandle::new(task), log }
    }

    /// What a step that hangs is waiting for.
    fn describe_wait(&self, step: Step) -> String {
        match self.process.storage.as_ref().filter(|_| step.dependency() == Dependency::Storage) {
            Some(checked) => format!("git or the disk of {} does not respond", checked.storage.root.display()),
            None => format!("it has not finished after {} s", DEADLINE.as_secs()),
        }
    }

    /// Returns the wait until the next failure may count.
    async fn record_failure(&mut self, log: &StepLog, mut cause: String) -> NextRun {
        let failed_at = Instant::now();
        let step = log.current();
        // The keys are looked up in the database.
        let needs_database = step.dependency() == Dependency::Database || step == Step::Keys;
        if !needs_database {
            self.status.record(RoundOutcome::Failed(step), failed_at);
        }
        let state = report::examine(&self.process.database).await;
        let was_down = std::mem::replace(&mut self.was_database_down, matches!(state, DatabaseState::Down));
        match state {
            DatabaseState::Down if needs_database => {
                tracing::debug!(%step, cause, "the self-check failed because the database is down");
                self.status.record(RoundOutcome::DatabaseDown(step), failed_at);
            }
            // The embedded database can share the hung disk. A write would open the alert only after the repair.
            DatabaseState::Down => self.reporter.report(step, &cause, self.status.is_failing()),
            DatabaseState::Up { blockers } => {
                if needs_database {
                    self.status.record(RoundOutcome::Failed(step), failed_at);
                    blockers.iter().for_each(|blocker| cause += &format!("; {blocker}"));
                }
                self.reporter.report(step, &cause, self.status.is_failing());
                // A round that hung with the database needs a moment to finish, and that outage has had its page.
                if !(was_down && self.status.is_failing()) {
                    self.reporter.store(log, &cause);
                }
            }
        }
        NextRun::After(DEADLINE.saturating_sub(failed_at.elapsed()))
    }
}

impl PeriodicTask for SelfCheck {
    /// A failed round is a finding.
    type Error = Infallible;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            first_delay: self.first_delay,
            on_stop: OnStop::FinishWithin(STOP_TIMEOUT),
            ..TaskSpec::new("self_check", EVERY, "cannot run the self-check")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, Infallible> {
        let is_late = self.overdue.is_some();
        let mut round = self.overdue.take().unwrap_or_else(|| self.start_round());
        let log = round.log.clone();
        let wait = if is_late { Duration::ZERO } else { DEADLINE };
        let Ok(joined) = timeout(wait, &mut round.task).await else {
            self.overdue = Some(round);
            let cause = self.describe_wait(log.current());
            return Ok(self.record_failure(&log, cause).await);
        };
        Ok(match resume_panic(joined) {
            // The runtime is shutting down.
            None => NextRun::AfterInterval,
            Some(Ok(())) => {
                let outcome = if is_late { RoundOutcome::PassedLate } else { RoundOutcome::Passed };
                self.status.record(outcome, Instant::now());
                if self.status.is_failing() {
                    // Only a round that passes in time shows that the fault has ended.
                    return Ok(NextRun::Now);
                }
                self.reporter.resolve();
                NextRun::AfterInterval
            }
            Some(Err(Cause(cause))) => self.record_failure(&log, cause).await,
        })
    }

    /// Notices the end of an overdue round, so that no alert is sent for a fault that is over.
    async fn wake_up(&mut self) {
        let Some(round) = &self.overdue else { return std::future::pending().await };
        while !round.task.is_finished() {
            sleep(OVERDUE_POLL_EVERY).await;
        }
    }

    async fn finish(&mut self) {
        if self.status.has_result() {
            // Otherwise the row expires.
            let _ = timeout(REMOVE_TIMEOUT, self_checks::remove(&self.process.database, self.process.id)).await;
        }
    }
}
