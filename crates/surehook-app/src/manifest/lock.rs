//! Keeps two applies from interleaving. The second waits, and then compares its file with the result of the first.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use surehook_store::manifest::lock::{self, DURATION};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use crate::{App, AppError};

const WAIT_MAX: Duration = Duration::from_secs(120);
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// An unresponsive database must not withhold the result, which may have secrets that are shown once.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The right to apply a manifest.
pub(super) struct ApplyLock<'a> {
    app: &'a App,
    holder_id: Uuid,
}

impl<'a> ApplyLock<'a> {
    /// Waits for any apply that is running.
    pub(super) async fn acquire(app: &'a App) -> Result<Self, AppError> {
        let holder_id = Uuid::new_v4();
        let started = Instant::now();
        while !lock::try_acquire(&app.database, holder_id).await? {
            if started.elapsed() >= WAIT_MAX {
                return Err(AppError::conflict("Another apply is still running.")
                    .hint("Nothing was changed. Try again when it has ended."));
            }
            sleep(RETRY_AFTER).await;
        }
        Ok(Self { app, holder_id })
    }

    /// Renews the lock until `work` ends, and then releases it.
    pub(super) async fn hold<T>(&self, work: impl Future<Output = T>) -> T {
        let result = tokio::select! {
            result = work => result,
            never = self.keep_renewing() => match never {},
        };
        // A lock that is not released expires.
        let _ = timeout(RELEASE_TIMEOUT, lock::release(&self.app.database, self.holder_id)).await;
        result
    }

    /// Fails if this process has stalled for so long that another apply took the lock.
    pub(super) async fn confirm(&self) -> Result<(), AppError> {
        if lock::renew(&self.app.database, self.holder_id).await? {
            return Ok(());
        }
        Err(AppError::conflict("This apply stalled, and another one has started since."))
    }

    async fn keep_renewing(&self) -> Infallible {
        loop {
            sleep(DURATION / 5).await;
            // The confirmation before the next change reports a failure.
            let _ = self.confirm().await;
        }
    }
}
