//! Lets the pools of a process share their connections after the server has refused one as too many, or a pooler
//! in session mode has queued one.
//!
//! During such a shortage a caller waits for an open connection before it asks for another, the worker borrows those of
//! the general pool, and unused ones are closed. If that is not enough, the connections for notifications close too.

use std::time::{Duration, Instant};

use deadpool::managed::{PoolError, TimeoutType};
use tokio::sync::Mutex;

use super::error::DatabaseError;
use super::error_code::{TOO_MANY_CONNECTIONS, database_code};
use super::pool::{self, Connections, Object, Pool};

/// How long the first caller in a queue waits before it asks for another connection.
const OPEN_AFTER: Duration = Duration::from_millis(100);
/// Once it has waited this long, the connections for notifications make room.
const STARVED_AFTER: Duration = Duration::from_secs(1);
const UNUSED_AFTER: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_millis(2);

/// Who asks for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// It cannot use a worker's connection, whose response timeout would end a long statement.
    General,
    Worker,
}

/// The callers that wait during a shortage, in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Queues {
    general: Mutex<()>,
    worker: Mutex<()>,
}

/// The pools of one database.
pub(super) struct SharedPools<'a> {
    pub(super) general: &'a Pool,
    pub(super) workers: &'a Pool,
    pub(super) claims: Option<&'a Pool>,
    pub(super) connections: &'a Connections,
    pub(super) queues: &'a Queues,
}

pub(super) fn is_refusal(error: &DatabaseError) -> bool {
    database_code(error) == Some(TOO_MANY_CONNECTIONS)
}

impl SharedPools<'_> {
    /// Takes a connection. A refusal is an error only if no open connection becomes free within `timeout`.
    pub(super) async fn take(&self, purpose: Purpose, timeout: Duration) -> Result<Object, DatabaseError> {
        let mut refusal = None;
        if !self.connections.is_short()
            && let Some(object) = try_take(self.pool_for(purpose), &mut refusal).await?
        {
            return Ok(object);
        }
        let waited = tokio::time::timeout(timeout, Box::pin(self.wait(purpose, &mut refusal))).await;
        let taken = waited.unwrap_or(Ok(None))?;
        taken.ok_or_else(|| refusal.unwrap_or_else(|| pool::error(PoolError::Timeout(TimeoutType::Wait))))
    }

    fn pool_for(&self, purpose: Purpose) -> &Pool {
        match purpose {
            Purpose::General => self.general,
            Purpose::Worker => self.workers,
        }
    }

    /// Returns `None` if the server refuses, and the process has no connection to wait for.
    async fn wait(
        &self,
        purpose: Purpose,
        refusal: &mut Option<DatabaseError>,
    ) -> Result<Option<Object>, DatabaseError> {
        let _turn = match purpose {
            Purpose::General => self.queues.general.lock().await,
            Purpose::Worker => self.queues.worker.lock().await,
        };
        let own = self.pool_for(purpose);
        let began = Instant::now();
        let mut open_at = began + OPEN_AFTER;
        loop {
            self.close_unused();
            if let Some(pool) = [own, self.general].into_iter().find(|pool| pool.status().available > 0)
                && let Some(object) = try_take(pool, refusal).await?
            {
                return Ok(Some(object));
            }
            if Instant::now() >= open_at {
                if let Some(object) = try_take(own, refusal).await? {
                    return Ok(Some(object));
                }
                let has_none = self.general.status().size + self.workers.status().size == 0;
                if has_none || began.elapsed() >= STARVED_AFTER {
                    self.connections.close_dedicated();
                }
                // Only the server's refusal has an SQLSTATE. A pooler may still be connecting to the server.
                if has_none && refusal.as_ref().is_some_and(|error| error.code().is_some()) {
                    return Ok(None);
                }
                if purpose == Purpose::General {
                    close_idle(self.workers, 1, Duration::ZERO);
                }
                open_at = Instant::now() + OPEN_AFTER;
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Leaves each pool one idle connection. Claims use the worker's.
    fn close_unused(&self) {
        for pool in [self.general, self.workers] {
            close_idle(pool, pool.status().available.saturating_sub(1), UNUSED_AFTER);
        }
        if let Some(claims) = self.claims {
            close_idle(claims, 1, Duration::ZERO);
        }
    }
}

/// Returns `None` after it has stored a refusal.
async fn try_take(from: &Pool, refusal: &mut Option<DatabaseError>) -> Result<Option<Object>, DatabaseError> {
    match from.get().await.map_err(pool::error) {
        Err(error) if is_refusal(&error) => {
            *refusal = Some(error);
            Ok(None)
        }
        taken => taken.map(Some),
    }
}

fn close_idle(pool: &Pool, count_max: usize, unused_for: Duration) {
    let mut closed = 0;
    pool.retain(|_, metrics| {
        let closes = closed < count_max && metrics.last_used() >= unused_for;
        closed += usize::from(closes);
        !closes
    });
}
