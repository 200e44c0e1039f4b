//! Reports each repository whose ref updates wait for a capture that does not advance, whatever blocks it.
//!
//! A large import commits a batch every few seconds, and each commit starts the wait anew.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_core::config::timings::Timings;
use surehook_core::model::alerts::problem::{Cause, Kind, LocalProblems, Member, Problem};
use surehook_runtime::DatabaseError;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, PeriodicTask, TaskSpec};
use surehook_store::repositories::{self, watches};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::context::StorageContext;
use super::disks::{ObservedTime, POLL_EVERY};

/// Younger captures are not examined, so that a healthy server makes no query.
const EXAMINE_AFTER: Duration = Duration::from_secs(5);

/// Examines the slow captures in each iteration.
pub(super) struct CaptureDelays {
    context: Arc<StorageContext>,
    slow: HashMap<Uuid, SlowCapture>,
}

struct SlowCapture {
    /// Its start or latest commit.
    since: Instant,
    /// Only counts while the database responds.
    waited: ObservedTime,
    /// A watched repository has none, because the disk of its watch is tested and has its own alert.
    disk_test: Option<AbortOnDropHandle<()>>,
    is_reported: bool,
}

impl PeriodicTask for CaptureDelays {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            // The scan reads the same tables.
            on_failure: OnFailure::LogOnly,
            ..TaskSpec::new("capture_delays", POLL_EVERY, "cannot examine the slow captures")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let running = self.context.capturer.waits().running();
        for (id, ended) in self.slow.extract_if(|id, slow| running.get(id) != Some(&slow.since)) {
            if ended.is_reported {
                self.context.problems.clear(Kind::CaptureFailing, &id.to_string());
            }
        }
        for (id, since) in running {
            if since.elapsed() >= EXAMINE_AFTER {
                self.examine(id, since).await?;
            }
        }
        Ok(NextRun::AfterInterval)
    }
}

impl CaptureDelays {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self { context, slow: HashMap::new() }
    }

    async fn examine(&mut self, id: Uuid, since: Instant) -> Result<(), DatabaseError> {
        let Some(repository) = repositories::find_by_id(&self.context.database, id).await? else { return Ok(()) };
        let is_watched = watches::path_of(&self.context.database, id).await?.is_some();
        let git_dir = repository.git_dir(&self.context.storage.root);
        let start_disk_test = || {
            let disks = self.context.disks.clone();
            let storage_root = self.context.storage.root.clone();
            // Only a test that does not end explains the wait.
            AbortOnDropHandle::new(tokio::spawn(async move { drop(disks.test(&git_dir, &storage_root).await) }))
        };
        let slow = self.slow.entry(id).or_insert_with(|| SlowCapture {
            since,
            waited: ObservedTime::new(Instant::now()),
            disk_test: (!is_watched).then(start_disk_test),
            is_reported: false,
        });
        slow.waited.observe(Instant::now());
        let is_disk_hung = slow.disk_test.as_ref().is_some_and(|test| !test.is_finished());
        let (limit, cause) = if is_disk_hung {
            (Timings::get().disk_stall, "its disk does not respond")
        } else {
            (Timings::get().capture_stall, "its capture is stalled")
        };
        if slow.waited.total < limit {
            return Ok(());
        }
        slow.is_reported = true;
        let name = &repository.name;
        let details = format!("{name}: its ref updates send no webhooks: {cause}");
        let problem = Problem::new(Kind::CaptureFailing, id, name, details).with_cause(Cause::Stalled);
        if self.context.problems.report(problem.with_members([Member::new(id, name)])) {
            tracing::error!(repository = name, cause, "ref updates are not captured");
        }
        Ok(())
    }
}

/// Whether this task has reported the repository.
pub(super) fn is_stalled(problems: &LocalProblems, repository_id: Uuid) -> bool {
    let subject = repository_id.to_string();
    let is_stall = |problem: &Problem| problem.kind == Kind::CaptureFailing && problem.cause == Cause::Stalled;
    problems.reported().iter().any(|problem| is_stall(problem) && problem.subject == subject)
}
