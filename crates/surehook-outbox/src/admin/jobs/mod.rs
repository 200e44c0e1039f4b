//! The job service: runs due job steps one at a time. Any number of processes can run it, because row locks divide the
//! jobs among them (`store::jobs`).

pub use crate::compat::in_jobs::*;

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::error::error_chain;
use crate::store::Database;
use crate::store::jobs::{JobKind, Stepped, release_lane_routed, step_routed};
use crate::store::operate::SubjectOf;
use crate::store::routing::Router;
use crate::worker::wake::Wake;

/// The longest wait between polls. Another process may have created a job.
const POLL: Duration = Duration::from_secs(1);

/// How long a step may continue during shutdown. Counting a job's items can take minutes.
const STEP_ENDS_WITHIN: Duration = Duration::from_secs(2);

/// Called after each step with the kind of job and the numbers of enqueued and skipped items.
pub type JobObserver = Arc<dyn Fn(JobKind, i64, i64) + Send + Sync>;

/// Settings of the service.
#[derive(Clone)]
pub struct JobSettings {
    /// Extracts a payload's subject, so that an older message is not sent after a newer one.
    pub subject_of: SubjectOf,
    /// The name of this process in listings.
    pub node: String,
    /// Called after each step, for metrics.
    pub observer: Option<JobObserver>,
}

impl std::fmt::Debug for JobSettings {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("JobSettings").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Runs jobs until stopped. A step in progress is finished first, or rolled back if it takes too long. Failures are
/// logged and retried.
pub async fn run(database: Database, wake: Wake, settings: JobSettings, stop: CancellationToken) {
    run_routed(database, wake, settings, None, stop).await;
}

/// Like [`run`]. Given a router, it also serves [routed](crate::model::routing) endpoints: their backfills, and events that were
/// recorded without a decision for them.
pub async fn run_routed(
    database: Database,
    wake: Wake,
    settings: JobSettings,
    router: Option<&dyn Router>,
    stop: CancellationToken,
) {
    while !stop.is_cancelled() {
        let late = async {
            stop.cancelled().await;
            tokio::time::sleep(STEP_ENDS_WITHIN).await;
        };
        let stepped = tokio::select! {
            stepped = step_routed(&database, None, settings.subject_of, &settings.node, router) => stepped,
            () = late => return,
        };
        let wait = match stepped {
            Ok(stepped) => report_step(&stepped, &database, &wake, &settings, router).await,
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), "cannot run jobs; retrying");
                POLL
            }
        };
        if !wait.is_zero() {
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                () = wake.signals().jobs().notified() => {}
                () = stop.cancelled() => {}
            }
        }
    }
}

/// Releases one lane that no job holds any longer. Returns the delay before the next poll.
async fn release_held_lane(
    database: &Database,
    wake: &Wake,
    due_in: Option<Duration>,
    router: Option<&dyn Router>,
) -> Duration {
    match release_lane_routed(database, router).await {
        Ok(Some(deliveries)) => {
            if deliveries > 0 {
                wake.wake();
            }
            Duration::ZERO
        }
        // A job that another process is running also counts as due, so do not spin.
        Ok(None) => due_in.map_or(POLL, |due_in| due_in.clamp(Duration::from_millis(10), POLL)),
        Err(error) => {
            tracing::debug!(error = %error_chain(&error), "cannot release held lanes; retrying");
            POLL
        }
    }
}

/// Reports a step to the log, the observer and the worker. Returns the delay before the next poll.
async fn report_step(
    stepped: &Stepped,
    database: &Database,
    wake: &Wake,
    settings: &JobSettings,
    router: Option<&dyn Router>,
) -> Duration {
    match stepped {
        Stepped::Nothing { due_in } => release_held_lane(database, wake, *due_in, router).await,
        Stepped::Did { job_id, kind, done, skipped, ended } => {
            if *done > 0 {
                wake.wake();
            }
            if *ended {
                tracing::info!(job_id = %job_id, "job finished");
            }
            if let Some(observer) = &settings.observer {
                observer(*kind, *done, *skipped);
            }
            Duration::ZERO
        }
        Stepped::Failed { job_id, error, given_up: true } => {
            tracing::error!(job_id = %job_id, error, "job failed: the same step failed repeatedly");
            Duration::ZERO
        }
        Stepped::Failed { job_id, error, given_up: false } => {
            tracing::warn!(job_id = %job_id, error, "job step failed; retrying");
            Duration::ZERO
        }
    }
}
