//! Ordering keys that cannot be fanned out now, because a lane is locked or the database rejects an event.
//!
//! Batches skip all events of such a key, which keeps their order and lets other keys proceed. Each is retried by itself.
//!
//! For example, an open transaction has locked the lane of `order-17`, so a batch of 64 keys times out. `isolate` tries
//! them in eight groups, and splits the group that fails again. That fans out 63 keys, and defers only `order-17`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use surehook_runtime::error::error_chain;
use surehook_runtime::supervision::log_throttle::LogThrottle;
use surehook_runtime::{DatabaseError, Session};
use tokio::sync::Notify;

use super::wake_for;
use crate::store::publishing::staged::{self, BATCH_EVENTS_MAX, Batch, BatchOutcome, Offer, Selection, Via};
use crate::worker::Shared;
use crate::worker::lock_wait::in_time;

/// With this many deferred keys the cause is not a single transaction or event, and fan-out reports a failure.
const KEYS_MAX: usize = 10_000;
/// A group of keys that fails is split into this many.
const SPLIT: usize = 8;
/// The lock timeout while searching for the blocked keys.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1);
/// The lock timeouts of one round of retries add up to this. It is below the default `deadlock_timeout`, so that in a
/// deadlock the worker gives way and not the producer.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);
/// Keys retried before others may use the waiting connection.
const KEYS_PER_PERMIT: usize = 100;
/// The pause after a round without progress.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Deferred {
    keys: Mutex<BTreeSet<String>>,
    /// The highest `staged_id` that batches have reached. Retries go no further.
    until_id: AtomicI64,
    added: Notify,
    released: Notify,
}

/// Whether the error can come from the values of one event, for example through a constraint or trigger that a user added.
pub(super) fn may_concern_one_event(error: &DatabaseError) -> bool {
    error.is_data_error() || matches!(error.sqlstate(), Some("23502" | "54000" | "P0001"))
}

impl Deferred {
    /// In sorted order.
    pub(super) fn keys(&self) -> Vec<String> {
        self.keys.lock().iter().cloned().collect()
    }

    pub(super) fn reach(&self, staged_id: i64) {
        self.until_id.fetch_max(staged_id, Ordering::Relaxed);
    }

    /// Resolves when a key is no longer deferred. It may have events whose notification was already consumed.
    pub(super) async fn released(&self) {
        self.released.notified().await;
    }

    /// After a failed batch: fans out the keys that work, and defers the others.
    pub(super) async fn isolate(&self, shared: &Shared) -> Result<(), DatabaseError> {
        let skipped = self.keys();
        if skipped.len() >= KEYS_MAX {
            return Err(DatabaseError::Unsuitable(format!("fan-out is blocked for {} ordering keys", skipped.len())));
        }

        let (keys, until_id) = staged::next_keys(&shared.database.worker_session().await?, &skipped).await?;
        self.reach(until_id);

        let mut groups: Vec<&[String]> = split(&keys).collect();
        while let Some(group) = groups.pop() {
            if shared.stops.graceful.is_cancelled() {
                break;
            }

            let session = shared.database.worker_session().await?;
            let result = self.fan_out(shared, &session, group, BATCH_EVENTS_MAX, PROBE_TIMEOUT).await;
            match (result, group) {
                (Ok(batch), _) if batch.outcome != BatchOutcome::Locked => {}
                (Err(error), _) if !may_concern_one_event(&error) => return Err(error),
                (_, [key]) => {
                    self.keys.lock().insert(key.clone());
                    self.added.notify_one();
                }
                _ => groups.extend(split(group)),
            }
        }
        Ok(())
    }

    pub(super) async fn retry_forever(&self, shared: &Shared) {
        let mut log = LogThrottle::default();
        loop {
            if self.keys.lock().is_empty() {
                self.added.notified().await;
            }
            let has_progressed = self.round(shared, &mut log).await.unwrap_or_else(|error| {
                tracing::debug!(error = %error_chain(&error), "cannot retry deferred events");
                false
            });
            if !has_progressed {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
        }
    }

    /// Retries each key once. Returns whether any succeeded.
    async fn round(&self, shared: &Shared, log: &mut LogThrottle) -> Result<bool, DatabaseError> {
        let keys = self.keys();
        let timeout = ROUND_TIMEOUT / u32::try_from(keys.len().max(1)).unwrap_or(u32::MAX);

        let mut has_progressed = false;
        for keys in keys.chunks(KEYS_PER_PERMIT) {
            let permit = shared.lock_wait.acquire(&shared.database).await?;
            for key in keys {
                let cause = match in_time(self.retry(shared, &permit.session, key, timeout)).await {
                    Ok(batch) if batch.outcome == BatchOutcome::Locked => {
                        "an open transaction has locked its lane".into()
                    }
                    Ok(batch) => {
                        has_progressed = true;
                        // A key that keeps receiving events stays here, so that its waits delay no other key.
                        if batch.events == 0 {
                            self.release(key);
                        }
                        continue;
                    }
                    Err(error) if may_concern_one_event(&error) => error_chain(&error),
                    Err(error) => {
                        // The main loop handles or reports errors that concern all keys.
                        self.release(key);
                        return Err(error);
                    }
                };

                if log.record_failure() {
                    tracing::warn!(ordering_key = key, cause, "published events of this ordering key are delayed");
                }
            }
        }
        Ok(has_progressed)
    }

    /// Tries a key's oldest event alone, so that a key that is still blocked does not cost a whole batch in every round.
    async fn retry(
        &self,
        shared: &Shared,
        session: &Session,
        key: &str,
        lock_timeout: Duration,
    ) -> Result<Batch, DatabaseError> {
        let keys = [key.to_owned()];
        let oldest = self.fan_out(shared, session, &keys, 1, lock_timeout).await?;
        if oldest.events == 0 {
            return Ok(oldest);
        }

        match self.fan_out(shared, session, &keys, BATCH_EVENTS_MAX, lock_timeout).await {
            // If a later event is blocked, the following rounds advance to it.
            Ok(rest) if rest.outcome == BatchOutcome::Locked => Ok(oldest),
            Err(error) if may_concern_one_event(&error) => Ok(oldest),
            rest => rest,
        }
    }

    async fn fan_out(
        &self,
        shared: &Shared,
        session: &Session,
        keys: &[String],
        events_max: i32,
        lock_timeout: Duration,
    ) -> Result<Batch, DatabaseError> {
        let selection = Selection::Only { keys, until_id: self.until_id.load(Ordering::Relaxed), events_max };
        let batch = staged::fan_out(Via::Pool(session), selection, lock_timeout, Offer::default()).await?;
        wake_for(shared, &batch);
        Ok(batch)
    }

    fn release(&self, key: &str) {
        self.keys.lock().remove(key);
        self.released.notify_one();
    }
}

fn split(keys: &[String]) -> impl Iterator<Item = &[String]> {
    keys.chunks(keys.len().div_ceil(SPLIT).max(1))
}
