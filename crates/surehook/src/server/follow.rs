//! Polls followed repositories when they are due, a bounded number at a time. The schedule is in the database.
//! Also adopts the repositories that no server polls, and takes over some from servers that poll more.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use surehook_capture::repository::remote::{PollMode, Poller, Synced};
use surehook_core::telemetry::metrics::Metrics;
use surehook_core::telemetry::remotes::PollResult;
use surehook_outbox::{Database, DatabaseError};
use surehook_store::remotes::polls::{self, Due};
use surehook_store::remotes::{self, Remote};
use surehook_store::storages;
use tokio::task::{Id, JoinSet};
use tokio::time::{sleep, sleep_until};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// The interval between checks for due polls, which also bounds the delay after an inbound webhook.
const TICK: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// After a database outage every lease has expired. This long without a gap gives the other servers time to renew theirs.
const ADOPT_AFTER: Duration = Duration::from_secs(3);
/// A host may have this many slots for each one that is left to the others: three quarters, if it is alone.
const SLOTS_PER_FREE_SLOT: usize = 3;
const BALANCE_EVERY: Duration = Duration::from_secs(2);
const BALANCE_RETRY_AFTER: Duration = Duration::from_secs(60);

/// The polling loop of one storage.
#[derive(Clone)]
pub(super) struct Follower {
    pub(super) database: Database,
    pub(super) poller: Poller,
    pub(super) metrics: Metrics,
    pub(super) polls_max: usize,
}

/// The polls in flight, and those that wait for a slot.
#[derive(Default)]
struct Running {
    tasks: JoinSet<bool>,
    remotes: HashMap<Id, Due>,
    /// The remotes that were due at the last tick, the most urgent first.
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
    /// Since when the loop has run without a gap. A database error causes one.
    connected_at: Instant,
    checked_at: Instant,
    balance_at: Instant,
    /// The poll that takes a repository from another server.
    taking: Option<Id>,
}

impl Follower {
    /// Polls until stopped. Interrupted polls remain due.
    pub(super) async fn run(self, stop: CancellationToken) {
        let mut running = Running::default();
        let now = Instant::now();
        let mut sharing = Sharing { connected_at: now, checked_at: now, balance_at: now, taking: None };
        stop.run_until_cancelled(async {
            let mut tick_at = now;
            loop {
                let is_tick = tick_at <= Instant::now();
                if let Err(error) = self.schedule(&mut running, &mut sharing, is_tick).await {
                    tracing::warn!(error = &error as &dyn std::error::Error, "cannot schedule polls; retrying");
                    sleep(RETRY_AFTER).await;
                }
                if is_tick {
                    tick_at = Instant::now() + TICK;
                }
                tokio::select! {
                    Some(finished) = running.tasks.join_next_with_id() => {
                        // After a panic, the supervisor restarts the loop with a backoff.
                        let Ok((task, has_succeeded)) = finished else { return };
                        if sharing.taking.take_if(|taking| *taking == task).is_some() {
                            let wait = if has_succeeded { Duration::ZERO } else { BALANCE_RETRY_AFTER };
                            sharing.balance_at = Instant::now() + wait;
                        }
                        running.remotes.remove(&task);
                    }
                    () = sleep_until(tick_at.into()) => {}
                }
            }
        })
        .await;
        running.tasks.shutdown().await;
    }

    async fn schedule(&self, running: &mut Running, sharing: &mut Sharing, is_tick: bool) -> Result<(), DatabaseError> {
        // The scan reports an unavailable storage, and the other servers then adopt its repositories.
        if self.poller.storage.check().is_err() {
            return Ok(());
        }
        if is_tick {
            if sharing.checked_at.elapsed() > ADOPT_AFTER {
                sharing.connected_at = Instant::now();
            }
            sharing.checked_at = Instant::now();
            if sharing.connected_at.elapsed() >= ADOPT_AFTER {
                self.share(running, sharing).await?;
            }
            let session = self.database.session().await?;
            running.waiting = polls::list_due(&session, self.poller.storage.storage_id).await?.into();
        }
        self.start_due(running).await
    }

    /// Adopts as many repositories as there are free slots. If there are none to adopt, starts to take one from a busier server.
    async fn share(&self, running: &mut Running, sharing: &mut Sharing) -> Result<(), DatabaseError> {
        let ids = running.ids();
        let storage_id = self.poller.storage.storage_id;
        let free = self.polls_max.saturating_sub(ids.len());
        let adopted = storages::adopt_mirrors(&self.database, storage_id, &ids, free as i64).await?;
        for repository in &adopted {
            tracing::info!(repository, "adopted a followed repository that had no server");
        }
        if !adopted.is_empty() || sharing.taking.is_some() || sharing.balance_at > Instant::now() {
            return Ok(());
        }
        sharing.balance_at = Instant::now() + BALANCE_EVERY;
        storages::retire_unused(&self.database).await?;
        let surplus = storages::mirror_to_take(&self.database, storage_id).await?;
        if let Some(id) = surplus.filter(|id| free > 0 && !ids.contains(id))
            && let Some(remote) = remotes::find(&self.database.session().await?, id).await?
        {
            let task = running.tasks.spawn(self.clone().poll(remote)).id();
            running.remotes.insert(task, Due { repository_id: id, is_failing: false, host: String::new() });
            sharing.taking = Some(task);
        }
        Ok(())
    }

    async fn start_due(&self, running: &mut Running) -> Result<(), DatabaseError> {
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
            let session = self.database.session().await?;
            if let Some(remote) = polls::find_due(&session, self.poller.storage.storage_id, due.repository_id).await? {
                let due = Due { is_failing: remote.failures > 0, ..due };
                running.remotes.insert(running.tasks.spawn(self.clone().poll(remote)).id(), due);
            }
        }
        Ok(())
    }

    /// Returns whether the poll succeeded.
    async fn poll(self, remote: Remote) -> bool {
        let repository = &remote.repository.name;
        let mode = if remote.signals > 0 { PollMode::Fetch } else { PollMode::Check };
        let result = match self.poller.poll(&remote, mode).await {
            Ok(Ok(Synced { updated: 0, deleted: 0, .. })) => PollResult::Unchanged,
            Ok(Ok(Synced { updated, deleted, .. })) => {
                tracing::info!(repository, updated, deleted, "fetched from the remote");
                PollResult::Changed
            }
            Ok(Err(error)) => {
                tracing::warn!(repository, %error, failures = remote.failures + 1, "poll failed; will retry");
                PollResult::Failed
            }
            Err(error) => {
                tracing::warn!(
                    repository,
                    error = &error as &dyn std::error::Error,
                    "cannot record a poll; will retry"
                );
                // The remote is still due, and would be polled again at once.
                sleep(RETRY_AFTER).await;
                PollResult::Failed
            }
        };
        let has_succeeded = !matches!(result, PollResult::Failed);
        self.metrics.observe_poll(result);
        has_succeeded
    }
}
