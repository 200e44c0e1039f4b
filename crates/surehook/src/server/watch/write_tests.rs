//! Tests whether the server can write in each watched directory, and stores the result for `repo watch` and the alerts.
//!
//! Only the server can find out: a command has another account, and is outside the sandbox of the service.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_capture::repository::write_test::test_account;
use surehook_core::config::timings::Timings;
use surehook_core::model::alerts::problem::Cause;
use surehook_runtime::DatabaseError;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, PeriodicTask, TaskSpec, resume_panic};
use surehook_store::conditions::has_untested_watch;
use surehook_store::repositories::watches::{self, Member, Watch, WriteFailure, WriteTest};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::server::context::StorageContext;
use crate::server::disks::{ObservedTime, POLL_EVERY};

const EVERY: Duration = Duration::from_secs(20);
/// An iteration waits this long for a test that it has started. Most take milliseconds.
const RESULT_WAIT_MAX: Duration = Duration::from_millis(100);
/// The repositories of a watch whose permissions are tried.
const SAMPLES_MAX: usize = 20;

/// Starts the tests that are due in each iteration, and stores the results of those that have ended or hang.
pub(in crate::server) struct WatchTests {
    context: Arc<StorageContext>,
    running: HashMap<Uuid, RunningTest>,
    /// When each watch is tested next.
    due_at: HashMap<Uuid, Instant>,
}

struct RunningTest {
    task: AbortOnDropHandle<Result<(), WriteFailure>>,
    /// The directory that it has reached.
    directory: Arc<Mutex<PathBuf>>,
    waited: ObservedTime,
}

impl PeriodicTask for WatchTests {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "discovery",
            // Discovery reads the same tables.
            on_failure: OnFailure::LogOnly,
            ..TaskSpec::new("watch_tests", POLL_EVERY, "cannot test the watched directories")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let all = watches::of_storage(&self.context.database, self.context.storage.storage_id).await?;
        let exists = |id: &Uuid| all.iter().any(|watch| watch.watch_id == *id);
        self.running.retain(|id, _| exists(id));
        self.due_at.retain(|id, _| exists(id));
        for watch in &all {
            let is_due = self.due_at.get(&watch.watch_id).is_none_or(|at| *at <= Instant::now());
            if !self.running.contains_key(&watch.watch_id) && (is_due || watch.awaits_test) {
                let test = self.start(watch).await?;
                self.running.insert(watch.watch_id, test);
            }
            if let Some(result) = self.take_result(watch.watch_id).await
                && (watch.awaits_test || result != watch.write_test)
            {
                watches::save_write_test(&self.context.database, watch.watch_id, &result).await?;
                log_change(watch, &result);
            }
        }
        Ok(NextRun::AfterInterval)
    }

    /// Ends the wait for the precondition when a test is due.
    async fn wake_up(&mut self) {
        match self.due_at.values().min() {
            Some(due_at) => sleep(due_at.saturating_duration_since(Instant::now()).max(POLL_EVERY)).await,
            None => std::future::pending().await,
        }
    }

    fn precondition(&self) -> Option<Condition> {
        self.running
            .is_empty()
            .then(|| Condition::new(&self.context.database, &has_untested_watch(self.context.storage.storage_id)))
    }
}

impl WatchTests {
    pub(in crate::server) fn new(context: Arc<StorageContext>) -> Self {
        Self { context, running: HashMap::new(), due_at: HashMap::new() }
    }

    async fn start(&self, watch: &Watch) -> Result<RunningTest, DatabaseError> {
        let mut members =
            watches::members(&self.context.database, self.context.storage.storage_id, Some(watch.watch_id)).await?;
        members.retain(|member| !member.is_unavailable);
        let mut volumes = BTreeSet::from_iter(members.iter().filter_map(volume));
        volumes.insert(watch.path.clone());
        let samples = Vec::from_iter(members.into_iter().take(SAMPLES_MAX).map(|member| member.path));
        let directory = Arc::new(Mutex::new(watch.path.clone()));
        let reached = Arc::clone(&directory);
        let disks = self.context.disks.clone();
        let storage_root = self.context.storage.root.clone();
        let test = async move {
            for volume in volumes {
                reached.lock().clone_from(&volume);
                disks.test(&volume, &storage_root).await?;
            }
            surehook_core::blocking::run(move || test_account(&samples)).await.unwrap_or(Ok(()))
        };
        let task = AbortOnDropHandle::new(tokio::spawn(test));
        Ok(RunningTest { task, directory, waited: ObservedTime::new(Instant::now()) })
    }

    /// `None` if the watch has no running test, or one that may only be slow.
    async fn take_result(&mut self, watch_id: Uuid) -> Option<WriteTest> {
        let test = self.running.get_mut(&watch_id)?;
        let Ok(joined) = timeout(RESULT_WAIT_MAX, &mut test.task).await else {
            test.waited.observe(Instant::now());
            let reason = format!("the disk of {} does not respond", test.directory.lock().display());
            let has_stalled = test.waited.total >= Timings::get().disk_stall;
            return has_stalled.then_some(WriteTest::Failed(WriteFailure { cause: Cause::Stalled, reason }));
        };
        self.running.remove(&watch_id);
        self.due_at.insert(watch_id, Instant::now() + EVERY);
        Some(resume_panic(joined)?.map_or_else(WriteTest::Failed, |()| WriteTest::Passed))
    }
}

/// The highest directory of the watch that is on the repository's volume.
fn volume(member: &Member) -> Option<PathBuf> {
    let parents = member.directory_ids.len().checked_sub(1)?;
    member.path.ancestors().nth(parents).map(PathBuf::from)
}

fn log_change(watch: &Watch, result: &WriteTest) {
    let path = watch.path.display();
    match (&watch.write_test, result) {
        // Discovery logs a directory that it cannot read.
        (_, WriteTest::Failed(WriteFailure { cause: Cause::Missing, .. })) => {}
        (_, WriteTest::Failed(failure)) => {
            tracing::error!(%path, reason = failure.reason, "cannot write in a watched directory");
        }
        (WriteTest::Failed(_), _) => tracing::info!(%path, "can write in a watched directory again"),
        _ => {}
    }
}
