//! The task that runs the self-check: starts rounds, judges them, and reports a failure that lasts.
//!
//! A round is never abandoned, because its threads, processes and statements would go on waiting. While one is stalled,
//! no other starts, and each iteration examines whether its step is hung or the machine is only slow.

mod public_url;
mod report;
mod round;
mod routes;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_capture::capture::self_check::probe_disk;
use surehook_core::config::file::Config;
use surehook_core::config::timings::Timings;
use surehook_core::model::alerts::problem::{Cause, LocalProblems};
use surehook_core::model::installation::self_check::{Dependency, RoundOutcome, SelfCheckStatus, Step};
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStop, PeriodicTask, TaskSpec, resume_panic};
use surehook_store::installation::self_checks;
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

pub(super) use self::public_url::{PublicUrlCheck, public_url_router};
use self::report::{DatabaseState, Reporter};
pub(super) use self::round::{CheckedProcess, CheckedStorage};
use self::round::{StepError, StepLog};
pub(super) use self::routes::CheckRoute;

const EVERY: Duration = Duration::from_secs(20);
/// A step that takes this long is hung, even if the disk and the database respond.
const SLOW_STEP_MAX: Duration = Duration::from_secs(30);
/// The other loops first catch up after a start.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// The time allowed at shutdown for the running round.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// The time allowed at shutdown for deleting the result. `doctor` warns about one that is left behind.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);
const STALLED_POLL_EVERY: Duration = Duration::from_millis(250);

pub(super) struct SelfCheck {
    process: Arc<CheckedProcess>,
    status: SelfCheckStatus,
    reporter: Reporter,
    first_delay: Option<Duration>,
    stalled: Option<RunningRound>,
    /// The database was down at the latest failure.
    was_database_down: bool,
}

struct RunningRound {
    task: AbortOnDropHandle<Result<(), StepError>>,
    log: StepLog,
    has_hung: bool,
}

impl RunningRound {
    /// Waits for the end of the round. Returns `None` once a step has stalled.
    async fn end(&mut self) -> Option<Result<Result<(), StepError>, JoinError>> {
        let stall_after = Timings::get().self_check_stall;
        loop {
            let left = stall_after.saturating_sub(self.log.current_age());
            if let Ok(joined) = timeout(left, &mut self.task).await {
                return Some(joined);
            }
            if self.log.current_age() >= stall_after {
                return None;
            }
        }
    }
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
        Self { process, status, reporter, first_delay, stalled: None, was_database_down: false }
    }

    fn start_round(&self) -> RunningRound {
        let log = StepLog::default();
        let task = tokio::spawn(Box::pin(round::run(Arc::clone(&self.process), log.clone())));
        RunningRound { task: AbortOnDropHandle::new(task), log, has_hung: false }
    }

    /// Why a stalled step counts as hung. `None` if a slow machine explains it.
    async fn diagnose_stall(&self, step: Step, age: Duration) -> Option<String> {
        let unfinished = format!("it has not finished after {} s", age.as_secs());
        if needs_database(step) {
            match report::examine(&self.process.database).await {
                DatabaseState::Up { blockers } if blockers.is_empty() => {}
                DatabaseState::Up { .. } | DatabaseState::Down => return Some(unfinished),
            }
        } else if let (Dependency::Storage, Some(checked)) = (step.dependency(), &self.process.storage) {
            let root = &checked.storage.root;
            if !probe_disk(root, checked.storage.storage_id).await {
                return Some(format!("the disk of {} does not respond", root.display()));
            }
            let cause = format!("{unfinished}, although the disk responds; git hangs, or the machine is overloaded");
            return (age >= SLOW_STEP_MAX).then_some(cause);
        }
        (age >= SLOW_STEP_MAX).then_some(unfinished)
    }

    async fn record_stall(&mut self, round: &mut RunningRound) {
        let step = round.log.current();
        match self.diagnose_stall(step, round.log.current_age()).await {
            // The step can have ended during the diagnosis.
            Some(text) if round.log.current() == step && !round.task.is_finished() => {
                round.has_hung = true;
                self.record_failure(&round.log, RoundOutcome::Hung, StepError { text, cause: Cause::Stalled }).await;
            }
            _ => {
                tracing::debug!(%step, "the self-check is slow");
                self.status.record(RoundOutcome::Slow, Instant::now());
            }
        }
    }

    /// `outcome` is that of the current step, unless the database is down.
    async fn record_failure(&mut self, log: &StepLog, outcome: fn(Step) -> RoundOutcome, error: StepError) {
        let StepError { text: mut cause, cause: code } = error;
        let failed_at = Instant::now();
        let step = log.current();
        if !needs_database(step) {
            self.status.record(outcome(step), failed_at);
        }
        let state = report::examine(&self.process.database).await;
        let was_down = std::mem::replace(&mut self.was_database_down, matches!(state, DatabaseState::Down));
        match state {
            DatabaseState::Down if needs_database(step) => {
                tracing::debug!(%step, cause, "the self-check failed because the database is down");
                self.status.record(RoundOutcome::DatabaseDown(step), failed_at);
            }
            // The embedded database can share the hung disk. A write would open the alert only after the repair.
            DatabaseState::Down => self.reporter.report(step, &cause, code, self.status.failing_step() == Some(step)),
            DatabaseState::Up { blockers } => {
                if needs_database(step) {
                    self.status.record(outcome(step), failed_at);
                    blockers.iter().for_each(|blocker| cause += &format!("; {blocker}"));
                }
                self.reporter.report(step, &cause, code, self.status.failing_step() == Some(step));
                // A round that hung with the database needs a moment to finish, and that outage has had its page.
                if !(was_down && self.status.is_failing()) {
                    self.reporter.store(log, &cause);
                }
            }
        }
    }
}

/// The keys are looked up in the database.
fn needs_database(step: Step) -> bool {
    step.dependency() == Dependency::Database || step == Step::Keys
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
        let mut round = self.stalled.take().unwrap_or_else(|| self.start_round());
        let ended = round.end().await;
        let waited_until = Instant::now();
        match ended.map(resume_panic) {
            None => {
                self.record_stall(&mut round).await;
                self.stalled = Some(round);
            }
            // The runtime is shutting down.
            Some(None) => return Ok(NextRun::AfterInterval),
            Some(Some(Ok(()))) => {
                let outcome = if round.has_hung { RoundOutcome::PassedLate } else { RoundOutcome::Passed };
                self.status.record(outcome, Instant::now());
                if self.status.is_failing() {
                    // Only a round in which no step hangs shows that the fault has ended.
                    return Ok(NextRun::Now);
                }
                self.reporter.resolve();
                return Ok(NextRun::AfterInterval);
            }
            Some(Some(Err(error))) => self.record_failure(&round.log, RoundOutcome::Failed, error).await,
        }
        Ok(NextRun::After(Timings::get().self_check_stall.saturating_sub(waited_until.elapsed())))
    }

    /// Notices the end of a stalled round, so that no alert is sent for a fault that is over.
    async fn wake_up(&mut self) {
        let Some(round) = &self.stalled else { return std::future::pending().await };
        while !round.task.is_finished() {
            sleep(STALLED_POLL_EVERY).await;
        }
    }

    async fn finish(&mut self) {
        if self.status.has_result() {
            // Otherwise the row expires.
            let _ = timeout(REMOVE_TIMEOUT, self_checks::remove(&self.process.database, self.process.id)).await;
        }
    }
}
