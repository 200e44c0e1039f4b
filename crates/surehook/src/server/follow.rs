//! Polls followed repositories when they are due, a bounded number at a time. The schedule is in the database.

use std::collections::HashMap;
use std::time::Duration;

use surehook_outbox::{Database, DatabaseError};
use tokio::task::{Id, JoinSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::repository::remote::{PollMode, Poller, Synced};
use crate::store::remotes::{Remote, polls};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::remotes::PollResult;

/// The interval between checks for due polls, which also bounds the delay after an inbound webhook.
const TICK: Duration = Duration::from_millis(500);
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The polling loop of one storage.
#[derive(Clone)]
pub(super) struct Follower {
    pub(super) database: Database,
    pub(super) poller: Poller,
    pub(super) metrics: Metrics,
    pub(super) polls_max: usize,
}

/// The polls in flight.
#[derive(Default)]
struct Running {
    tasks: JoinSet<()>,
    /// The repository of each task, and whether its previous poll failed.
    remotes: HashMap<Id, (Uuid, bool)>,
}

impl Follower {
    /// Polls until stopped. Interrupted polls remain due.
    pub(super) async fn run(self, stop: CancellationToken) {
        let mut running = Running::default();
        stop.run_until_cancelled(async {
            loop {
                if let Err(error) = self.start_due(&mut running).await {
                    tracing::warn!(error = &error as &dyn std::error::Error, "cannot schedule polls; retrying");
                    sleep(RETRY_AFTER).await;
                }
                tokio::select! {
                    Some(finished) = running.tasks.join_next_with_id() => {
                        // After a panic, the supervisor restarts the loop with a backoff.
                        let Ok((task, ())) = finished else { return };
                        running.remotes.remove(&task);
                    }
                    () = sleep(TICK) => {}
                }
            }
        })
        .await;
        running.tasks.shutdown().await;
    }

    async fn start_due(&self, running: &mut Running) -> Result<(), DatabaseError> {
        while running.remotes.len() < self.polls_max {
            let ids: Vec<Uuid> = running.remotes.values().map(|(id, _)| *id).collect();
            // Failing remotes get half of the slots, so that their timeouts cannot starve the others.
            let failing = running.remotes.values().filter(|(_, is_failing)| *is_failing).count();
            let include_failing = failing < self.polls_max.div_ceil(2);
            let session = self.database.session().await?;
            let due = polls::next_due(&session, self.poller.storage.storage_id, &ids, include_failing).await?;
            let Some(remote) = due else { break };
            let entry = (remote.repository.repository_id, remote.failures > 0);
            running.remotes.insert(running.tasks.spawn(self.clone().poll(remote)).id(), entry);
        }
        Ok(())
    }

    async fn poll(self, remote: Remote) {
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
        self.metrics.observe_poll(result);
    }
}
