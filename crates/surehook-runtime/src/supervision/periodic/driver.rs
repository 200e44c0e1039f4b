//! The loop of one task: waits, runs an iteration, and records and logs its result.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::handle::{StepOutcome, TaskHandle};
use super::health::HealthRecord;
use super::task::{NextRun, OnStop, PeriodicTask, TaskSpec};
use crate::error::error_chain;
use crate::postgres::conditions::Condition;
use crate::supervision::log_throttle::LogThrottle;

/// Drives one start of a task.
pub(super) struct Driver {
    pub(super) spec: TaskSpec,
    pub(super) handle: TaskHandle,
    pub(super) record: Arc<HealthRecord>,
    pub(super) stop: CancellationToken,
}

impl Driver {
    pub(super) async fn run(self, mut task: impl PeriodicTask) {
        let mut failures = LogThrottle::default();
        let mut steps = Vec::new();
        let mut wait = self.spec.first_delay;
        let mut precondition = None;
        loop {
            if let Some(wait) = wait {
                self.stop.run_until_cancelled(self.wait(&mut task, wait, precondition.take())).await;
            }
            if self.stop.is_cancelled() {
                break;
            }
            steps.extend(self.handle.take_steps());
            self.record.begin_iteration();
            let Some(result) = self.iterate(&mut task).await else { break };
            self.record.end_iteration(result.is_ok());
            let outcome = match result {
                Ok(next) => {
                    failures.reset();
                    wait = self.wait_before(next);
                    precondition = wait.and_then(|_| task.precondition());
                    StepOutcome::Succeeded
                }
                Err(error) => {
                    let error = error_chain(&error);
                    self.log_failure(&error, &mut failures);
                    wait = Some(self.spec.retry_after);
                    StepOutcome::Failed(error)
                }
            };
            if wait.is_none() {
                // An iteration may never have to wait, and must not starve the other tasks.
                tokio::task::yield_now().await;
                continue;
            }
            for step in steps.drain(..) {
                // The test may have stopped waiting.
                let _ = step.send(outcome.clone());
            }
        }
        task.finish().await;
    }

    /// Returns `None` if a stop has cancelled the iteration.
    async fn iterate<T: PeriodicTask>(&self, task: &mut T) -> Option<Result<NextRun, T::Error>> {
        let cancelled = async {
            self.stop.cancelled().await;
            match self.spec.on_stop {
                OnStop::Cancel => {}
                OnStop::FinishWithin(grace) => sleep(grace).await,
                OnStop::Finish => std::future::pending().await,
            }
        };
        tokio::select! {
            result = task.run_once(self.record.progress()) => Some(result),
            () = cancelled => None,
        }
    }

    fn wait_before(&self, next: NextRun) -> Option<Duration> {
        match next {
            NextRun::AfterInterval => Some(self.spec.interval),
            NextRun::After(wait) => Some(wait),
            NextRun::Now => None,
        }
    }

    /// Waits for `duration` and `precondition`, or for a wake-up or a step. A test can replace the first two at any time.
    async fn wait(&self, task: &mut impl PeriodicTask, duration: Duration, precondition: Option<Condition>) {
        let started = Instant::now();
        let mut wake_up = pin!(task.wake_up());
        while !self.handle.has_steps() {
            let replaced = self.handle.interval_override();
            let due = async {
                sleep(replaced.unwrap_or(duration).saturating_sub(started.elapsed())).await;
                if let (Some(condition), None) = (&precondition, replaced) {
                    condition.met().await;
                }
            };
            tokio::select! {
                () = due => return,
                () = &mut wake_up => return,
                () = self.handle.changed() => {}
            }
        }
    }

    fn log_failure(&self, error: &str, failures: &mut LogThrottle) {
        if failures.record_failure() {
            let TaskSpec { name, failure_message, .. } = self.spec;
            tracing::warn!(task = name, error, failures = failures.failures(), "{failure_message}; retrying");
        }
    }
}
