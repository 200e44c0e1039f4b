//! The interface that a periodic task implements.

use std::time::Duration;

use tokio::task::JoinError;

use crate::postgres::conditions::Condition;
use crate::supervision::liveness::LoopLiveness;
use crate::supervision::loops::LoopProgress;

/// By default, a task is restarted if an iteration makes no progress for this long.
const RESTART_AFTER: Duration = Duration::from_secs(300);

/// Work that is repeated at intervals, or after events. After a panic or a stall, a new value replaces the task.
pub trait PeriodicTask: Send {
    /// Why an iteration failed.
    type Error: std::error::Error + Send + 'static;

    /// The task's name, intervals and limits. It is read before the first iteration.
    fn spec(&self) -> TaskSpec;

    /// Runs one iteration. A long one can call [`LoopProgress::mark_busy`] after each part, which restarts the stall
    /// limit.
    fn run_once(&mut self, progress: &LoopProgress) -> impl Future<Output = Result<NextRun, Self::Error>> + Send;

    /// Completes when an event should end the wait between iterations. It must be safe to cancel. It has no stall
    /// limit, so it only notes the event and leaves the work to [`Self::run_once`].
    fn wake_up(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// The condition without which the next iteration would find nothing to do. After a successful iteration, the wait
    /// continues until [`Condition::met`]. A wake-up ends it regardless.
    fn precondition(&self) -> Option<Condition> {
        None
    }

    /// Cleans up after the task has been stopped. It is not called after a panic or a stall.
    fn finish(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// When the iteration after a successful one starts, unless [`PeriodicTask::wake_up`] completes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRun {
    /// After [`TaskSpec::interval`], because the task is idle.
    AfterInterval,
    /// After this long instead.
    After(Duration),
    /// Without a wait, because more work is ready.
    Now,
}

/// How the runner treats a task.
#[derive(Clone, Debug)]
pub struct TaskSpec {
    /// Identifies the task in logs and tests.
    pub name: &'static str,
    /// The name in metrics, alerts and `/readyz`, on which users' monitoring depends. Several tasks can share one.
    pub loop_name: &'static str,
    /// The log message for a failed iteration, such as "cannot roll up statistics".
    pub failure_message: &'static str,
    /// The wait after an idle iteration.
    pub interval: Duration,
    /// The wait before the first iteration.
    pub first_delay: Option<Duration>,
    /// The wait after a failed iteration.
    pub retry_after: Duration,
    /// The response to a failed iteration.
    pub on_failure: OnFailure,
    /// The response to an iteration that takes too long.
    pub on_stall: OnStall,
    /// The effect of a stop on a running iteration.
    pub on_stop: OnStop,
}

impl TaskSpec {
    /// A task that starts at once and is safe to cancel. It is reported while it fails, and restarted if it stalls
    /// for five minutes.
    pub fn new(name: &'static str, interval: Duration, failure_message: &'static str) -> Self {
        Self {
            name,
            loop_name: name,
            failure_message,
            interval,
            first_delay: None,
            retry_after: interval,
            on_failure: OnFailure::Report,
            on_stall: OnStall::Restart(RESTART_AFTER),
            on_stop: OnStop::Cancel,
        }
    }
}

/// The response to a failed iteration. Failures are always retried, and logged at most once a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// Lists the loop as failing until an iteration succeeds. This needs a [`TaskSpec::retry_after`] of a few seconds,
    /// or one transient failure opens an alert.
    Report,
    /// Leaves it to the check that reports the usual cause or the effect. The loop is still listed as failing once it
    /// has had no success for ten minutes.
    LogOnly,
}

/// The response to an iteration that takes too long. Every task has one, so that none can hang unnoticed.
#[derive(Clone, Debug)]
pub enum OnStall {
    /// Aborts the iteration after this long without progress, and restarts the task.
    Restart(Duration),
    /// Lists the loop as overdue after this long without progress. This suits work that a restart could keep from
    /// ever finishing.
    Report(Duration),
    /// Exports the age of the running iteration, which readiness and the watchdog compare with their own limits.
    ExportIterationAge(LoopLiveness),
    /// Like [`Self::ExportIterationAge`], but the age keeps growing during the wait that follows.
    ExportAge(LoopLiveness),
}

/// The effect of a stop on a running iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnStop {
    /// Drops it.
    Cancel,
    /// Drops it unless it finishes within this time.
    FinishWithin(Duration),
    /// Waits for it.
    Finish,
}

/// Returns the output of a subtask, or `None` if it was aborted. Its panic continues in the caller, so that the runner
/// reports it and restarts the task.
pub fn resume_panic<T>(joined: Result<T, JoinError>) -> Option<T> {
    match joined.map_err(JoinError::try_into_panic) {
        Ok(output) => Some(output),
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        Err(Err(_aborted)) => None,
    }
}
