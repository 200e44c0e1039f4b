//! Keeps a server from starting on a copy, stops its work when its database is paused or replaced, and notices when it
//! may start again.

use std::time::Duration;

use surehook_app::installation::pause_state;
use surehook_runtime::Database;
use surehook_runtime::postgres::pause::{self, PauseState};

use super::{ServeError, Server};

/// Workers do not depend on this poll: their heartbeat checks a database that may have been replaced.
const POLL_EVERY: Duration = Duration::from_secs(2);

/// Returns whether the server must start without sending. Fails on a copy that is neither paused nor resumed.
pub(super) async fn check_start(database: &Database) -> Result<bool, ServeError> {
    match pause::watch(database).await? {
        PauseState::Sending => Ok(false),
        PauseState::Paused | PauseState::Replaced => Ok(true),
        PauseState::Copy => Err(ServeError::Copy),
    }
}

impl Server {
    /// Completes when a pause has ended, and the server must be started again with all its tasks.
    ///
    /// Until then the process neither exits nor stops answering `/healthz`, because a new process would not know that
    /// the database was replaced.
    pub(crate) async fn follow_pause(&self) {
        if !self.engine.is_paused {
            // In a copy of its own database, only the workers stop. Pushes are still accepted, and the watchdog pages.
            self.wait_for_state(|state| matches!(state, PauseState::Paused | PauseState::Replaced)).await;
            self.abort_work().await;
        }
        self.wait_for_state(|state| state == PauseState::Sending).await;
    }

    async fn wait_for_state(&self, is_awaited: impl Fn(PauseState) -> bool) {
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            if pause_state(&self.database).await.is_ok_and(&is_awaited) {
                return;
            }
        }
    }
}
