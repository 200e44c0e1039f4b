//! The recorder: writes the lanes' reports in batches, or immediately when idle. If the database is unavailable or a
//! lane is locked, the report waits for the next flush.
//!
//! For example, a lane delivers 5, 6 and 7 while the recorder is busy. Its three reports merge into one, so a single
//! statement moves the lane's cursor to 7 and inserts the three attempts, along with the results of other lanes.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_runtime::error::error_chain;
use surehook_runtime::supervision::log_throttle::LogThrottle;
use surehook_runtime::{DatabaseError, Transaction};
use tokio::sync::{Mutex, Notify, mpsc};
use uuid::Uuid;

use super::Shared;
use super::lock_wait::in_time;
use super::reports::{Report, merge};
use crate::store::lanes::record::{self, Batch, Release, Written};
use crate::store::lanes::workers::{self, Freed};

/// How long a batch fills while reports keep arriving.
const GATHER: Duration = Duration::from_millis(5);
/// The interval between writes while no delivery waits for them. A transaction costs far more than a row in it.
const GATHER_FINISHED: Duration = Duration::from_millis(100);
/// A batch ends with the lane that reaches this size. A much larger statement would close its connection.
const BATCH_BYTES: usize = 2 * 1024 * 1024;
/// The maximum number of lanes per transaction.
const GROUP_MAX: usize = 1000;
/// The minimum interval between updates of an endpoint's last success.
const RECORD_SUCCESS_EVERY: Duration = Duration::from_secs(1);
/// The delay after a database failure.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// Retries that wait longer than this are found by polling.
const TIMER_DELAY_MAX: Duration = Duration::from_millis(500);

/// A locked lane is retried after half the time that it has been locked, but at least this often.
const LOCKED_RETRY_MAX: Duration = Duration::from_secs(1);
/// The recorder queues for a lane that has been locked for this long.
const QUEUE_AFTER: Duration = Duration::from_millis(25);

/// Reports waiting to be written, merged per lane.
struct Waiting {
    lanes: HashMap<i64, Report>,
    /// The current limit on lanes per transaction.
    group_max: usize,
    /// Lanes that were locked at the last flush. Other lanes take priority.
    locked: HashMap<i64, Locked>,
    /// When each endpoint's last success was written.
    successes_recorded: HashMap<Uuid, Instant>,
}

#[derive(Clone, Copy)]
struct Locked {
    since: Instant,
    retry_at: Instant,
}

impl Default for Waiting {
    fn default() -> Self {
        Self { lanes: HashMap::new(), group_max: GROUP_MAX, locked: HashMap::new(), successes_recorded: HashMap::new() }
    }
}

impl Waiting {
    fn add(&mut self, report: Report) {
        let Some(state) = &report.lane else { return };
        match self.lanes.entry(state.lane_id) {
            Entry::Vacant(entry) => {
                entry.insert(report);
            }
            Entry::Occupied(mut entry) => {
                let old = entry.get_mut();
                match old.lane.as_ref().map_or(Ordering::Less, |old| old.epoch.cmp(&state.epoch)) {
                    Ordering::Equal => merge(old, report),
                    // The lane was claimed again, which voids the old claim's report.
                    Ordering::Less => {
                        entry.insert(report);
                    }
                    // A late report from this worker's previous claim of the lane.
                    Ordering::Greater => {}
                }
            }
        }
    }

    /// When the next lane can be written; `None` if none waits.
    fn due_at(&self, now: Instant) -> Option<Instant> {
        self.lanes.keys().map(|id| self.locked.get(id).map_or(now, |locked| locked.retry_at)).min()
    }

    /// Puts back the reports of lanes that were locked, and forgets the locks of lanes that were written.
    fn back_off(&mut self, reports: HashMap<i64, Report>, now: Instant) {
        for (lane_id, report) in reports {
            let since = self.locked.get(&lane_id).map_or(now, |locked| locked.since);
            let delay = ((now - since) / 2).min(LOCKED_RETRY_MAX);
            self.locked.insert(lane_id, Locked { since, retry_at: now + delay });
            self.add(report);
        }
        self.locked.retain(|id, _| self.lanes.contains_key(id));
    }

    /// Takes a batch of up to `group_max` lanes that are due by `due_by`, with the oldest results first.
    fn take(&mut self, due_by: Instant, first: Option<i64>) -> (Batch, HashMap<i64, Report>) {
        let is_due = |id: &i64| self.locked.get(id).is_none_or(|locked| locked.retry_at <= due_by);
        let mut ids: Vec<i64> = self.lanes.keys().copied().filter(is_due).collect();
        ids.sort_by_cached_key(|id| (Some(*id) != first, self.locked.contains_key(id), self.lanes[id].since()));
        ids.truncate(self.group_max);

        let mut taken = HashMap::new();
        let mut bytes = 0;
        for id in ids {
            let Some(report) = self.lanes.remove(&id) else { continue };
            bytes += report.charged_bytes();
            taken.insert(id, report);
            if bytes >= BATCH_BYTES {
                break;
            }
        }

        let mut batch = Batch::default();
        for report in taken.values() {
            batch.lanes.extend(report.lane.clone());
            batch.attempts.extend(report.attempts.iter().cloned());
            batch.dead.extend(report.dead.iter().cloned());
            batch.replays_ended.extend(report.replays_ended.iter().copied());
            batch.pauses.extend(report.pauses.iter().cloned());
        }
        (batch, taken)
    }
}

pub(super) async fn run(shared: Arc<Shared>, inbox: mpsc::Receiver<Report>) {
    let waiting = Mutex::new(Waiting::default());
    let found_locked = Notify::new();
    tokio::select! {
        () = gather(&shared, inbox, &waiting, &found_locked) => {}
        () = Box::pin(queue_for_locks(&shared, &waiting, &found_locked)) => {}
    }

    shared.liveness.recorder.mark_idle();
    let lanes = waiting.into_inner().lanes.len();
    if lanes > 0 {
        tracing::warn!(
            lanes,
            "stopping with unrecorded results; their lanes are released when the leases expire, and deliveries may be repeated"
        );
    }
    leave(&shared).await;
}

/// Writes reports, skipping locked lanes, until all are written and no more can come.
async fn gather(shared: &Shared, mut inbox: mpsc::Receiver<Report>, waiting: &Mutex<Waiting>, found_locked: &Notify) {
    let mut log = LogThrottle::default();
    let mut tracker = shared.settings.pulse.track_failures("recorder");
    let mut gather_until = Instant::now();

    loop {
        shared.liveness.recorder.mark_idle();
        shared.progress.recorder.mark_idle();
        let due_at = waiting.lock().await.due_at(Instant::now());
        let next = async {
            tokio::select! {
                Some(report) = inbox.recv() => Some(report),
                () = tokio::time::sleep_until(due_at.unwrap_or_else(Instant::now).into()), if due_at.is_some() => None,
                else => None,
            }
        };
        let Some(first) = shared.stops.give_up.run_until_cancelled(next).await else { return };
        if first.is_none() && due_at.is_none() {
            return;
        }

        let mut reports = Vec::from_iter(first);
        if due_at.is_none() {
            gather_finished(shared, &mut inbox, &mut reports, gather_until).await;
        }
        gather_until = Instant::now() + GATHER_FINISHED;

        shared.liveness.recorder.beat();
        shared.progress.recorder.mark_busy();
        let mut waiting = waiting.lock().await;
        for report in reports {
            waiting.add(report);
        }
        while let Ok(report) = inbox.try_recv() {
            waiting.add(report);
        }

        let result = tracker.record(flush(shared, &mut waiting, None).await);
        let lanes = waiting.lanes.len();
        if !waiting.locked.is_empty() {
            found_locked.notify_one();
        }
        drop(waiting);

        match result {
            Ok(()) => log.reset(),
            Err(error) => {
                if log.record_failure() {
                    tracing::warn!(error = %error_chain(&error), lanes, failures = log.failures(), "cannot record delivery results; retrying");
                }
            }
        }

        // Under load, let a batch fill. An idle recorder writes the next report immediately.
        if lanes > 0 || !inbox.is_empty() {
            tokio::time::sleep(if log.failures() == 0 { GATHER } else { RETRY_AFTER }).await;
        }
    }
}

/// Collects further reports until the deadline, or until one of them cannot wait.
async fn gather_finished(
    shared: &Shared,
    inbox: &mut mpsc::Receiver<Report>,
    reports: &mut Vec<Report>,
    deadline: Instant,
) {
    let can_wait = |report: &Report| report.can_wait() && !shared.unrecorded.is_urgent(report.request_time());
    let collect = async {
        while Instant::now() < deadline && reports.len() < GROUP_MAX && reports.last().is_some_and(can_wait) {
            let Some(report) = inbox.recv().await else { return };
            reports.push(report);
        }
    };
    tokio::select! {
        () = collect => {}
        () = tokio::time::sleep_until(deadline.into()) => {}
        () = shared.unrecorded.wait_until_urgent() => {}
        () = shared.stops.graceful.cancelled() => {}
    }
}

/// Queues for a lane that stays locked, and flushes in the transaction that gets it. Between overlapping producers a lane is
/// never free. Does not return.
async fn queue_for_locks(shared: &Shared, waiting: &Mutex<Waiting>, found_locked: &Notify) {
    loop {
        tokio::time::sleep(QUEUE_AFTER).await;
        let mut locked = waiting.lock().await.locked.clone();
        if locked.is_empty() {
            found_locked.notified().await;
        }
        locked.retain(|_, locked| locked.since.elapsed() >= QUEUE_AFTER);
        let lanes: Vec<i64> = locked.into_keys().collect();

        let queue = async {
            let mut permit = shared.lock_wait.acquire(&shared.database).await?;
            let Some((transaction, lane)) = permit.lock_one(&lanes).await? else { return Ok(()) };
            flush(shared, &mut *waiting.lock().await, Some((transaction, lane.lane_id))).await
        };
        if !lanes.is_empty()
            && let Err(error) = queue.await
        {
            tracing::debug!(error = %error_chain(&error), "cannot record a locked lane");
            tokio::time::sleep(LOCKED_RETRY_MAX).await;
        }
    }
}

/// `granted` is a transaction that has locked the given lane. Its previous holder may have released others too, so all are tried.
async fn flush(
    shared: &Shared,
    waiting: &mut Waiting,
    granted: Option<(Transaction<'_>, i64)>,
) -> Result<(), DatabaseError> {
    let began = Instant::now();
    let (transaction, lane_id) = granted.unzip();
    let due_by = if lane_id.is_some() { began + LOCKED_RETRY_MAX } else { began };
    let (batch, mut taken) = waiting.take(due_by, lane_id);

    let written = match transaction {
        _ if taken.is_empty() => Ok(record::Recorded::default()),
        Some(transaction) => in_time(record::record_in(transaction, shared.id, &batch)).await,
        None => write(shared, &batch).await,
    };

    let recorded = match written {
        Ok(recorded) => recorded,
        Err(error) if error.is_data_error() => return isolate_rejected(shared, waiting, taken, &error).await,
        Err(error) => {
            taken.into_values().for_each(|report| waiting.add(report));
            return Err(error);
        }
    };

    let was_full = shared.unrecorded.is_full();
    let successes = settle_claims(shared, &recorded, &mut taken, began);
    waiting.group_max = (waiting.group_max * 2).min(GROUP_MAX);

    // The remaining lanes were locked, and wait for the next flush.
    waiting.back_off(taken, Instant::now());

    shared.unrecorded.notify_written();
    if recorded.more_is_due() || was_full {
        shared.wake.wake_here();
    }
    note_success(shared, &mut waiting.successes_recorded, successes).await
}

/// Removes from `taken` each report that needs no further write, and updates the local claim of its lane. Returns the
/// endpoints that had a success.
fn settle_claims(
    shared: &Shared,
    recorded: &record::Recorded,
    taken: &mut HashMap<i64, Report>,
    began: Instant,
) -> Vec<Uuid> {
    let mut successes: Vec<Uuid> = Vec::new();
    for written in &recorded.done {
        let Some(report) = taken.remove(&written.lane_id) else { continue };
        if report.succeeded {
            successes.push(report.endpoint_id);
        }
        update_claim(shared, &report, written, began);
    }

    for report in recorded.ended.iter().filter_map(|lane_id| taken.remove(lane_id)) {
        let Some(lane) = &report.lane else { continue };
        shared.held.remove(lane.lane_id, lane.epoch);
    }

    for report in recorded.lost.iter().filter_map(|lane_id| taken.remove(lane_id)) {
        let Some(lane) = &report.lane else { continue };
        let lane_id = lane.lane_id;
        shared.held.lose(lane_id, lane.epoch);
        tracing::warn!(lane_id, "the lane was taken over; discarding this worker's results");
    }
    successes
}

/// Bisects a batch with a value that PostgreSQL rejects, so that the valid reports are written. The offending lane
/// loses its claim and its later reports. Its delivery is retried, and dead-lettered after the third time.
async fn isolate_rejected(
    shared: &Shared,
    waiting: &mut Waiting,
    taken: HashMap<i64, Report>,
    error: &DatabaseError,
) -> Result<(), DatabaseError> {
    waiting.group_max = (taken.len() / 2).max(1);
    if taken.len() > 1 {
        taken.into_values().for_each(|report| waiting.add(report));
        return Ok(());
    }

    for report in taken.into_values() {
        let Some((lane_id, epoch)) = report.lane.as_ref().map(|lane| (lane.lane_id, lane.epoch)) else { continue };
        let freed = shared.end_claim(lane_id, epoch).await;
        if !matches!(freed, Ok(Freed::Yes)) {
            waiting.add(report);
            return freed.map(drop);
        }
        tracing::error!(error = %error_chain(error), lane_id, "the database rejected a delivery's result; the delivery will be repeated (this is a bug; please report it)");
    }
    Ok(())
}

/// Renews or removes the local claim after a write. `began` precedes the write, so the lease is underestimated.
fn update_claim(shared: &Shared, report: &Report, written: &Written, began: Instant) {
    let Some(lane) = &report.lane else { return };
    match (lane.release, written.lease_left) {
        (None, Some(left)) => {
            if let Some(lease) = shared.held.get(lane.lane_id, lane.epoch) {
                lease.renew(written.last_seq, began + left);
            }
        }
        // The write released the lane because it is empty, so its task must stop.
        (None, None) => shared.held.lose(lane.lane_id, lane.epoch),
        (Some(release), _) => {
            shared.held.remove(lane.lane_id, lane.epoch);
            if let Release::After(delay) = release {
                wake_after(shared, delay);
            }
        }
    }
}

/// Wakes the claim loop for a quick retry, which would otherwise wait for the next poll.
fn wake_after(shared: &Shared, delay: Duration) {
    if delay < shared.settings.poll.min(TIMER_DELAY_MAX) {
        let wake = shared.wake.clone();
        shared.handed.spawn(shared.stops.graceful.clone().run_until_cancelled_owned(async move {
            tokio::time::sleep(delay).await;
            wake.wake_here();
        }));
    }
}

async fn write(shared: &Shared, batch: &Batch) -> Result<record::Recorded, DatabaseError> {
    let mut session = shared.database.worker_session().await?;
    record::record(&mut session, shared.id, batch).await
}

async fn note_success(
    shared: &Shared,
    recorded_at: &mut HashMap<Uuid, Instant>,
    mut endpoints: Vec<Uuid>,
) -> Result<(), DatabaseError> {
    let now = Instant::now();
    recorded_at.retain(|_, at| now.duration_since(*at) < RECORD_SUCCESS_EVERY);
    endpoints.retain(|endpoint_id| !recorded_at.contains_key(endpoint_id));
    endpoints.sort_unstable();
    endpoints.dedup();
    if endpoints.is_empty() {
        return Ok(());
    }

    let session = shared.database.worker_session().await?;
    record::note_success(&session, &endpoints).await?;
    recorded_at.extend(endpoints.into_iter().map(|endpoint_id| (endpoint_id, now)));
    Ok(())
}

async fn leave(shared: &Shared) {
    let left = async {
        let session = shared.database.worker_session().await?;
        // A claim whose response was lost may have left orphaned lanes.
        shared.orphans.release_unheld(&session, shared.id, &shared.held, None).await?;
        // A heartbeat in flight would insert the row again, and the worker would be reported as lost.
        shared.stops.heartbeat_ended.cancelled().await;
        workers::leave(&session, shared.id).await
    };

    match tokio::time::timeout(Duration::from_secs(2), left).await {
        Ok(Ok(())) => {}
        // Other workers will detect the missing heartbeat.
        Ok(Err(error)) => tracing::debug!(error = %error_chain(&error), "cannot deregister the worker"),
        Err(_) => tracing::debug!("timed out deregistering the worker"),
    }
}

#[cfg(test)]
#[path = "recorder_test.rs"]
mod tests;
