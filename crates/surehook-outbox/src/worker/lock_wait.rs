//! Waiting for locks that producers hold, on at most one connection per worker.
//!
//! The connection comes from the general pool, so that waiting never delays claims or the heartbeat.

use std::time::Duration;

use surehook_runtime::supervision::log_throttle::LogThrottle;
use surehook_runtime::{Database, DatabaseError, Session, Transaction};
use tokio::sync::{Mutex, MutexGuard};

use crate::store::lanes::contention::{LockedLane, wait_for_lane};
use crate::store::operate::find_blocker;

/// Connections of the general pool have no deadline of their own.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Gives out turns in the order of the requests.
#[derive(Debug, Default)]
pub(super) struct LockWait(Mutex<LogThrottle>);

/// The right to wait, and the connection to do it on.
pub(super) struct Permit<'a> {
    pub(super) session: Session,
    log: MutexGuard<'a, LogThrottle>,
}

impl LockWait {
    pub(super) async fn acquire(&self, database: &Database) -> Result<Permit<'_>, DatabaseError> {
        let log = self.0.lock().await;
        Ok(Permit { session: database.session().await?, log })
    }
}

impl Permit<'_> {
    /// Returns a transaction that has locked one of these lanes, or `None` if that took too long.
    pub(super) async fn lock_one(
        &mut self,
        lanes: &[i64],
    ) -> Result<Option<(Transaction<'_>, LockedLane)>, DatabaseError> {
        let transaction = in_time(self.session.transaction()).await?;
        if let Some(lane) = in_time(wait_for_lane(&transaction, lanes)).await? {
            return Ok(Some((transaction, lane)));
        }

        // Name the transaction that holds the lock, at most once a minute.
        if self.log.record_failure()
            && let Some(&lane_id) = lanes.first()
        {
            let Some(blocker) = in_time(find_blocker(&transaction, lane_id)).await.inspect_err(|_| self.log.reset())?
            else {
                self.log.reset();
                return Ok(None);
            };
            tracing::warn!(
                lane_id,
                pid = blocker.pid,
                application = blocker.application_name,
                "an open transaction has locked a lane and delays its deliveries; commit soon after outbox_enqueue, or use outbox_publish"
            );
        }
        Ok(None)
    }
}

/// Fails an operation on a turn's connection if the server does not respond.
pub(super) async fn in_time<T>(operation: impl Future<Output = Result<T, DatabaseError>>) -> Result<T, DatabaseError> {
    let late = |_| DatabaseError::Unsuitable("PostgreSQL did not respond in time".into());
    tokio::time::timeout(RESPONSE_TIMEOUT, operation).await.map_err(late)?
}
