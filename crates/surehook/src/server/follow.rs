//! Polls followed repositories when they are due, a bounded number at a time. The schedule is in the database,
//! as is the request budget of each forge connection. While nothing is due, it sleeps until the next poll or a notification.
//! Also adopts the repositories that no server polls, and takes over some from servers that poll more.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_capture::repository::remote::{PollMode, Poller, Synced};
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::budget::Priority;
use surehook_core::telemetry::metrics::Metrics;
use surehook_core::telemetry::sections::PollResult;
use surehook_outbox::Wake;
use surehook_outbox::worker::wake::ScheduleChanges;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec, resume_panic};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::forges::budgets::{self, Reservation};
use surehook_store::forges::remotes::polls::{self, Due};
use surehook_store::forges::remotes::{self, Remote};
use surehook_store::installation::storages::{self, Peers};
use tokio::task::{Id, JoinSet};
use tokio::time::{sleep, sleep_until};
use uuid::Uuid;

use super::context::{DISPATCH_OVERDUE_AFTER, StorageContext};
use super::lease::OUTAGE_GRACE;

/// The interval between checks while polls are due, while notifications cannot arrive, and for mirrors to adopt.
const TICK: Duration = Duration::from_millis(500);
/// The longest sleep, which bounds the delay that a lost notification causes.
const SLEEP_MAX: Duration = Duration::from_secs(10);
/// After listing the due polls, notifications wait this many times as long as that took, and at most a tick.
const REST_PER_LISTING: u32 = 4;
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The wait of a starting server before it adopts repositories. A longer gap between two checks indicates an outage.
const ADOPT_AFTER: Duration = Duration::from_secs(3);
/// A host may have this many slots for each one that is left to the others: three quarters, if it is alone.
const SLOTS_PER_FREE_SLOT: usize = 3;
const BALANCE_EVERY: Duration = Duration::from_secs(2);
const BALANCE_RETRY_AFTER: Duration = Duration::from_secs(60);

/// Starts the polls of one storage, each in a subtask. Interrupted polls remain due.
pub(super) struct Follower {
    database: Database,
    poller: Poller,
    metrics: Metrics,
    polls_max: usize,
    running: Running,
    sharing: Sharing,
    changes: ScheduleChanges,
    /// When the due polls are listed. Until then, a finished poll only frees a slot for a remote that is already waiting.
    list_at: Instant,
    /// Notifications wait until then, so that a flood of them cannot keep the database busy.
    rest_until: Instant,
    has_failed: bool,
}

/// The polls in flight, and those that wait for a slot.
#[derive(Default)]
struct Running {
    tasks: JoinSet<bool>,
    remotes: HashMap<Id, Due>,
    /// The remotes that were due at the last listing, the most urgent first.
    waiting: VecDeque<Due>,
}

impl Running {
    fn ids(&self) -> Vec<Uuid> {
        self.remotes.values().map(|polled| polled.repository_id).collect()
    }

    /// The hosts that get none of the `free` slots, so that hung ones cannot take them all. The last slot is kept for a
    /// host without a poll.
    fn busy_hosts(&self, free: usize) -> Vec<String> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for polled in self.remotes.values().filter(|polled| !polled.host.is_empty()) {
            *counts.entry(polled.host.as_str()).or_default() += 1;
        }
        counts.retain(|_, count| free == 1 || *count >= free * SLOTS_PER_FREE_SLOT);
        counts.into_keys().map(str::to_owned).collect()
    }
}

/// The progress of moving repositories to this server.
struct Sharing {
    /// After a database outage every lease has expired. The other servers have until then to renew theirs.
    grace_ends_at: Instant,
    peers: Peers,
    check_at: Instant,
    balance_at: Instant,
    /// The poll that takes a repository from another server.
    taking: Option<Id>,
}

impl PeriodicTask for Follower {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            retry_after: RETRY_AFTER,
            // A health check reports polls that are overdue.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(DISPATCH_OVERDUE_AFTER),
            ..TaskSpec::new("follow", TICK, "cannot schedule polls")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        // The scan reports an unavailable storage, and the other servers then adopt its repositories.
        if self.poller.storage.check().is_err() {
            return Ok(NextRun::AfterInterval);
        }
        let scheduled = self.schedule().await;
        self.has_failed = scheduled.is_err();
        if self.has_failed {
            self.check_now();
        }
        scheduled?;
        Ok(NextRun::After(self.list_at.min(self.sharing.check_at).saturating_duration_since(Instant::now())))
    }

    async fn wake_up(&mut self) {
        // The full wait after an error is the gap that delays adoption.
        if self.has_failed {
            return std::future::pending().await;
        }
        let Self { changes, rest_until, running, .. } = self;
        let notified = async {
            sleep_until((*rest_until).into()).await;
            changes.changed().await;
        };
        let joined = tokio::select! {
            () = notified => None,
            Some(joined) = running.tasks.join_next_with_id() => resume_panic(joined),
        };
        let Some((task, has_succeeded)) = joined else { return self.check_now() };
        if self.sharing.taking.take_if(|taking| *taking == task).is_some() {
            let wait = if has_succeeded { Duration::ZERO } else { BALANCE_RETRY_AFTER };
            self.sharing.balance_at = Instant::now() + wait;
        }
        self.running.remotes.remove(&task);
    }

    async fn finish(&mut self) {
        self.running.tasks.shutdown().await;
    }
}

impl Follower {
    pub(super) fn new(context: &StorageContext) -> Self {
        let poller = Poller {
            storage: context.storage.clone(),
            capturer: Arc::clone(&context.capturer),
            preemption: context.preemption.clone(),
            alert_after: Duration::from_secs(context.config.follow.alert_after_s),
        };
        let polls_max = context.config.follow.polls_max;
        Self::with_poller(poller, context.database.clone(), &context.wake, context.metrics.clone(), polls_max)
    }

    fn with_poller(poller: Poller, database: Database, wake: &Wake, metrics: Metrics, polls_max: usize) -> Self {
        let now = Instant::now();
        Self {
            database,
            poller,
            metrics,
            polls_max,
            running: Running::default(),
            sharing: Sharing {
                grace_ends_at: now + ADOPT_AFTER,
                peers: Peers::default(),
                check_at: now,
                balance_at: now,
                taking: None,
            },
            changes: ScheduleChanges::of(wake),
            list_at: now,
            rest_until: now,
            has_failed: false,
        }
    }

    /// Makes the next iteration read the schedule and the other storages.
    fn check_now(&mut self) {
        self.list_at = Instant::now();
        // Storages with mirrors are checked at every tick anyway.
        if self.has_failed || !self.sharing.peers.have_mirrors {
            self.sharing.check_at = self.sharing.check_at.min(self.list_at);
        }
    }

    async fn schedule(&mut self) -> Result<(), DatabaseError> {
        if self.sharing.check_at <= Instant::now() {
            self.check_peers().await?;
        }
        if self.list_at <= Instant::now() {
            self.list_due().await?;
        }
        self.start_due().await
    }

    /// Lists the due polls, and decides when to do that again. A poll remains due until it has been recorded.
    async fn list_due(&mut self) -> Result<(), DatabaseError> {
        let storage_id = self.poller.storage.storage_id;
        let session = self.database.session().await?;
        let started = Instant::now();
        self.running.waiting = polls::list_due(&session, storage_id).await?.into();
        let can_sleep = self.running.waiting.is_empty() && self.changes.is_listening();
        let wait = if can_sleep { polls::until_due(&session, storage_id, SLEEP_MAX).await? } else { TICK };
        self.list_at = Instant::now() + wait;
        self.rest_until = Instant::now() + TICK.min(started.elapsed() * REST_PER_LISTING);
        Ok(())
    }

    /// Shares the work with the other storages, and decides when to do that again.
    async fn check_peers(&mut self) -> Result<(), DatabaseError> {
        let peers = storages::peers(&self.database.session().await?, self.poller.storage.storage_id).await?;
        let interval = if peers.have_mirrors {
            TICK
        } else if peers.exist || peers.need_care || !self.changes.is_listening() {
            BALANCE_EVERY
        } else {
            SLEEP_MAX
        };
        let sharing = &mut self.sharing;
        let gap = sharing.check_at.elapsed() + TICK;
        if gap > ADOPT_AFTER {
            sharing.grace_ends_at = sharing.grace_ends_at.max(Instant::now() + gap.min(OUTAGE_GRACE));
        }
        sharing.peers = peers;
        sharing.check_at = Instant::now() + interval;
        if sharing.grace_ends_at <= Instant::now() { self.share().await } else { Ok(()) }
    }

    /// Adopts as many repositories as there are free slots. If there are none to adopt, starts to take one from a busier server.
    async fn share(&mut self) -> Result<(), DatabaseError> {
        let Self { running, sharing, .. } = self;
        let Peers { have_mirrors, need_care, .. } = sharing.peers;
        let ids = running.ids();
        let storage_id = self.poller.storage.storage_id;
        let free = self.polls_max.saturating_sub(ids.len());
        if have_mirrors && need_care {
            let adopted = storages::adopt_mirrors(&self.database, storage_id, &ids, free as i64).await?;
            for repository in &adopted {
                tracing::info!(repository, "adopted a followed repository that had no server");
            }
            if !adopted.is_empty() {
                self.list_at = Instant::now();
                return Ok(());
            }
        }
        if sharing.taking.is_some() || sharing.balance_at > Instant::now() {
            return Ok(());
        }
        sharing.balance_at = Instant::now() + BALANCE_EVERY;
        if need_care {
            storages::retire_unused(&self.database).await?;
        }
        let surplus = if have_mirrors { storages::mirror_to_take(&self.database, storage_id).await? } else { None };
        let Some(repository_id) = surplus.filter(|id| free > 0 && !ids.contains(id)) else { return Ok(()) };
        let found = remotes::find(&self.database.session().await?, repository_id).await?;
        let Some(remote) = found else { return Ok(()) };
        let connection_id = remote.connection_id;
        let due = Due {
            repository_id,
            is_failing: false,
            host: String::new(),
            connection_id,
            priority: Priority::FirstFetch,
        };
        if let Admission::Granted(reservation) = admit(&self.database, &due).await? {
            let task = running.tasks.spawn(poll(self.poller.clone(), self.metrics.clone(), remote, reservation)).id();
            running.remotes.insert(task, due);
            sharing.taking = Some(task);
        }
        Ok(())
    }

    async fn start_due(&mut self) -> Result<(), DatabaseError> {
        let running = &mut self.running;
        while running.remotes.len() < self.polls_max {
            let ids = running.ids();
            let busy = running.busy_hosts(self.polls_max - running.remotes.len());
            // Failing remotes get half of the slots, so that their timeouts cannot starve the others.
            let failing = running.remotes.values().filter(|polled| polled.is_failing).count();
            let include_failing = failing < self.polls_max.div_ceil(2);
            let can_start = |due: &Due| {
                !busy.contains(&due.host) && (include_failing || !due.is_failing) && !ids.contains(&due.repository_id)
            };
            let next = running.waiting.iter().position(can_start);
            let Some(due) = next.and_then(|at| running.waiting.remove(at)) else { break };
            let storage_id = self.poller.storage.storage_id;
            let found = polls::find_due(&self.database.session().await?, storage_id, due.repository_id).await?;
            let Some(remote) = found else { continue };
            let Admission::Granted(reservation) = admit(&self.database, &due).await? else {
                // The next listing finds them again.
                running
                    .waiting
                    .retain(|other| other.connection_id != due.connection_id || other.priority < due.priority);
                continue;
            };
            let due = Due { is_failing: remote.failures > 0, ..due };
            let task = running.tasks.spawn(poll(self.poller.clone(), self.metrics.clone(), remote, reservation)).id();
            running.remotes.insert(task, due);
        }
        Ok(())
    }
}

/// Whether a poll may start now.
enum Admission {
    /// A remote without a connection has no budget, and needs no reservation.
    Granted(Option<Reservation>),
    Deferred,
}

async fn admit(database: &Database, due: &Due) -> Result<Admission, DatabaseError> {
    let Some(connection_id) = due.connection_id else { return Ok(Admission::Granted(None)) };
    Ok(match budgets::reserve(database, connection_id, due.priority).await? {
        Some(reservation) => Admission::Granted(Some(reservation)),
        None => Admission::Deferred,
    })
}

/// Returns whether the poll succeeded.
async fn poll(poller: Poller, metrics: Metrics, remote: Remote, reservation: Option<Reservation>) -> bool {
    let repository = &remote.repository.name;
    let mode = if remote.signals > 0 { PollMode::Fetch } else { PollMode::Check };
    let result = match poller.poll(&remote, mode, reservation).await {
        Ok(Ok(Synced { updated: 0, deleted: 0, .. })) => PollResult::Unchanged,
        Ok(Ok(Synced { updated, deleted, .. })) => {
            tracing::info!(repository, updated, deleted, "fetched from the remote");
            PollResult::Changed
        }
        // A wait for disk space is logged once. If it lasts, it has an alert.
        Ok(Err(error)) if error.cause() == Cause::NoSpace && remote.failures > 0 => PollResult::Failed,
        Ok(Err(error)) => {
            tracing::warn!(repository, %error, failures = remote.failures + 1, "poll failed; will retry");
            PollResult::Failed
        }
        Err(error) => {
            tracing::warn!(repository, error = &error as &dyn std::error::Error, "cannot record a poll; will retry");
            // The remote is still due, and would be polled again at once.
            sleep(RETRY_AFTER).await;
            PollResult::Failed
        }
    };
    let has_succeeded = !matches!(result, PollResult::Failed);
    metrics.observe_poll(result);
    has_succeeded
}
