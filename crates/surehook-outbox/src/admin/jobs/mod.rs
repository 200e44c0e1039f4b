//! The job service: runs due job steps one at a time. Any number of processes can run it, because row locks divide the
//! jobs among them (`store::jobs`).

#[doc(hidden)]
pub mod service;

use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::Database;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::run_unsupervised;
use tokio_util::sync::CancellationToken;

use crate::model::subject::subject_of;
use crate::store::jobs::JobKind;
use crate::store::jobs::step::JobDuties;
use crate::store::operate::SubjectOf;
use crate::store::publishing::routing::Router;
use crate::worker::wake::Wake;

/// Called after each step of a replay or backfill, with the kind of job and the numbers of enqueued and skipped items.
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
    run_duties(database, wake, settings, JobDuties::All, router, stop).await;
}

/// Runs only backfills. A replay is left to a process that knows the subjects of the application's events.
pub(crate) async fn run_backfills(database: Database, wake: Wake, node: String, stop: CancellationToken) {
    let settings = JobSettings { subject_of, node, observer: None };
    run_duties(database, wake, settings, JobDuties::Backfills, None, stop).await;
}

async fn run_duties(
    database: Database,
    wake: Wake,
    settings: JobSettings,
    duties: JobDuties,
    router: Option<&dyn Router>,
    stop: CancellationToken,
) {
    let releases = service::LaneReleases::default();
    let service =
        service::JobService { database, wake, settings, duties, router, overdue_after: Duration::MAX, releases };
    run_unsupervised(service, LoopProgress::default(), stop).await;
}
