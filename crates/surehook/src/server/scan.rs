//! Captures every repository at startup and then periodically, to find ref updates that no push reported: after a
//! crash, `git update-ref`, or a push that bypassed the hook.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_capture::capture::capturer::{CaptureError, Captured};
use surehook_capture::capture::scan;
use surehook_capture::capture::waits::CaptureWaits;
use surehook_capture::repository::imported::repair_reflogs;
use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_core::model::wording::count;
use surehook_runtime::DatabaseError;
use surehook_runtime::error::error_chain;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, PeriodicTask, TaskSpec, resume_panic};
use surehook_store::alerts::{self, AlertChange};
use surehook_store::repositories::{self, Origin, Repository};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use super::capture_delays::is_stalled;
use super::context::{RETRY_AFTER, StorageContext};
use super::disks::POLL_EVERY;

/// The longest wait for the scan that shows whether a new failure persists.
const CONFIRM_AFTER: Duration = Duration::from_secs(10);
/// The longest time for which the updates of a failed capture wait for a scan.
const RETRY_CAPTURE_AFTER: Duration = Duration::from_secs(60);
const SELF_CHECK_POLL_EVERY: Duration = Duration::from_millis(250);

/// The scan of one storage. It is safe to cancel, because the next scan finds any uncommitted updates.
pub(super) struct Scan {
    context: Arc<StorageContext>,
    was_storage_suspect: bool,
    every: Duration,
    /// The first scan finds updates made while the server was down, which are not drift.
    is_first: bool,
    /// The repositories whose capture failed in the previous scan.
    failing: HashSet<Uuid>,
    waits: CaptureWaits,
    /// The captures that earlier scans have stopped waiting for. Cancelling one would not end its thread.
    stalled: HashMap<Uuid, AbortOnDropHandle<Result<Captured, CaptureError>>>,
}

type ScanResults = Vec<(Uuid, Result<Captured, CaptureError>)>;

impl PeriodicTask for Scan {
    type Error = CaptureError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            retry_after: RETRY_AFTER,
            on_stall: OnStall::ExportAge(self.context.scan_beat.clone()),
            ..TaskSpec::new("scan", self.every, "cannot start the scan")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, CaptureError> {
        let started = Instant::now();
        self.waits.note_scan();
        let outcomes = self.scan_once().await?;
        self.report(&outcomes, (!self.is_first).then_some(started)).await;
        self.is_first = false;
        let failing = self.report_failures(&outcomes, &self.failing).await;
        let has_new_failure = !failing.is_subset(&self.failing);
        self.failing = failing;
        Ok(if has_new_failure { NextRun::After(self.every.min(CONFIRM_AFTER)) } else { NextRun::AfterInterval })
    }

    /// Scans when the storage starts or stops failing the self-check, so that a missing volume gets its own alert first.
    /// Also scans after a failed capture, so that a long interval does not hide it.
    async fn wake_up(&mut self) {
        while self.context.self_check.is_storage_suspect() == self.was_storage_suspect {
            if self.waits.failed_at().is_some_and(|at| at.elapsed() >= RETRY_CAPTURE_AFTER) {
                return;
            }
            tokio::time::sleep(SELF_CHECK_POLL_EVERY).await;
        }
        self.was_storage_suspect = !self.was_storage_suspect;
    }
}

impl Scan {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self {
            was_storage_suspect: false,
            every: Duration::from_secs(context.config.scan.every_s),
            is_first: true,
            failing: HashSet::new(),
            waits: context.capturer.waits(),
            stalled: HashMap::new(),
            context,
        }
    }

    /// An unavailable storage raises one alert, not one per repository.
    async fn scan_once(&mut self) -> Result<ScanResults, CaptureError> {
        let StorageContext { database, storage, .. } = &*self.context;
        let storage_id = storage.storage_id;
        if let Err(reason) = storage.check() {
            if repositories::mark_storage_unavailable(database, storage_id, &reason).await? == AlertChange::Opened {
                tracing::error!(%storage_id, reason, "the storage is unavailable; its repositories are not served or captured");
            }
            return Ok(ScanResults::new());
        }
        if repositories::mark_storage_available(database, storage_id).await? == AlertChange::Resolved {
            tracing::info!(%storage_id, "the storage is available again");
        }
        self.stalled.retain(|_, capture| !capture.is_finished());
        let mut outcomes = ScanResults::new();
        for repository in scan::list(&self.context.capturer, storage_id).await? {
            let id = repository.repository_id;
            outcomes.extend(self.capture(repository).await.map(|outcome| (id, outcome)));
        }
        Ok(outcomes)
    }

    /// Returns `None` if the repository's disk or capture is stalled, so that the other repositories do not wait for it.
    async fn capture(&mut self, repository: Repository) -> Option<Result<Captured, CaptureError>> {
        let id = repository.repository_id;
        let git_dir = repository.git_dir(&self.context.storage.root);
        if self.stalled.contains_key(&id) || self.context.disks.is_hung(&git_dir) {
            return None;
        }
        let capturer = Arc::clone(&self.context.capturer);
        let path = git_dir.clone();
        let capture = async move {
            let captured = scan::capture_if_changed(&capturer, &repository).await?;
            // The next scan retries, and `doctor` reports a reflog that locks out a pusher.
            if repository.origin == Origin::Imported
                && let Err(error) = Box::pin(repair_reflogs(&capturer, id, path)).await
            {
                tracing::warn!(repository = repository.name, error = error_chain(&error), "cannot repair the reflogs");
            }
            Ok(captured)
        };
        let mut capture = AbortOnDropHandle::new(tokio::spawn(capture));
        loop {
            if let Ok(joined) = tokio::time::timeout(POLL_EVERY, &mut capture).await {
                return resume_panic(joined);
            }
            if self.context.disks.is_hung(&git_dir) || is_stalled(&self.context.problems, id) {
                self.stalled.insert(id, capture);
                return None;
            }
        }
    }

    /// Logs the outcomes. With `scanned_at`, the start of the scan, its findings are candidates for drift.
    async fn report(&self, outcomes: &ScanResults, scanned_at: Option<Instant>) {
        for (repository_id, events) in self.context.drift.confirm(scanned_at) {
            if let Err(error) = self.alert(repository_id, events).await {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(%repository_id, error, "cannot open a drift alert");
            }
        }
        for (repository_id, outcome) in outcomes {
            match outcome {
                Ok(result) if result.events > 0 => {
                    let events = result.events;
                    tracing::info!(%repository_id, events, "the scan captured ref updates that no push reported");
                    if let Some(scanned_at) = scanned_at {
                        self.context.drift.found(*repository_id, scanned_at, events);
                    }
                }
                Ok(_) => {}
                Err(error) => {
                    let error = error as &dyn std::error::Error;
                    tracing::warn!(%repository_id, error, "cannot capture the repository");
                }
            }
        }
    }

    /// Reports the repositories whose capture has failed in this scan and in the `earlier` one, and clears the others.
    /// Returns those that failed in this scan.
    async fn report_failures(&self, outcomes: &ScanResults, earlier: &HashSet<Uuid>) -> HashSet<Uuid> {
        let mut failing = HashSet::new();
        for (id, outcome) in outcomes {
            let Some((reason, cause)) = failure(outcome) else { continue };
            failing.insert(*id);
            if earlier.contains(id) {
                let found = repositories::find_by_id(&self.context.database, *id).await.ok().flatten();
                let name = found.map_or_else(|| id.to_string(), |repository| repository.name);
                let details = format!("{name}: its ref updates send no webhooks: {reason}");
                self.context.problems.report(Problem::new(Kind::CaptureFailing, id, name, details).with_cause(cause));
            }
        }
        // A capture that is still running is no evidence of a repair.
        let running = self.waits.running();
        for problem in self.context.problems.reported().iter().filter(|problem| problem.kind == Kind::CaptureFailing) {
            if !problem.subject.parse::<Uuid>().is_ok_and(|id| failing.contains(&id) || running.contains_key(&id)) {
                self.context.problems.clear(problem.kind, &problem.subject);
            }
        }
        failing
    }

    /// Opens a drift alert, except for imported repositories, which change without a push.
    async fn alert(&self, repository_id: Uuid, events: usize) -> Result<(), DatabaseError> {
        let Some(repository) = repositories::find_by_id(&self.context.database, repository_id).await? else {
            return Ok(());
        };
        let session = self.context.database.session().await?;
        if repository.origin != Origin::Hosted {
            return Ok(());
        }
        let name = &repository.name;
        let changes = count(events, "ref update", "ref updates");
        let details = format!("{name}: the scan found {changes} made without a push to this server");
        let change = alerts::open(&session, Kind::Drift, &repository_id.to_string(), name, &details).await?;
        if change == AlertChange::Opened {
            tracing::warn!(repository = %name, events, "refs changed without a push; opened a drift alert");
        }
        Ok(())
    }
}

/// Why a capture left updates behind, unless that has an alert of its own.
fn failure(outcome: &Result<Captured, CaptureError>) -> Option<(String, Cause)> {
    match outcome {
        Ok(Captured { events: 0, unsettled: 1.., .. }) => {
            Some(("some refs change whenever they are read".into(), Cause::Unspecified))
        }
        Err(error @ (CaptureError::Database(_) | CaptureError::Broken(_))) => {
            Some((error_chain(error), Cause::of_error(error)))
        }
        Ok(_) | Err(_) => None,
    }
}
