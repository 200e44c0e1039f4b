//! Keeps a server from starting on a copy, stops its work when its database is replaced, and notices when it must start
//! again with other tasks.

use std::time::Duration;

use surehook_runtime::Database;
use surehook_runtime::postgres::pause::{self, PauseState};

use super::{ServeError, Server};

/// Workers do not depend on this poll: their heartbeats and claims check a database that may have been replaced.
const POLL_EVERY: Duration = Duration::from_secs(2);

/// Returns the state in which the server starts. Fails on a copy that is neither paused nor resumed.
pub(super) async fn check_start(database: &Database) -> Result<PauseState, ServeError> {
    let state = pause::watch(database).await?;
    if state == PauseState::Copy {
        return Err(ServeError::Copy);
    }
    if let Some(problem) = state.problem() {
        tracing::warn!("{problem}");
    }
    Ok(state)
}

impl Server {
    /// Completes when the server must be started again, because it was paused or resumed.
    ///
    /// In a replaced database, the process neither exits nor stops answering `/healthz` until then, because a new process
    /// would not know of the replacement.
    pub(crate) async fn follow_pause(&self) {
        let started_in = self.engine.started_in;
        let mut is_aborted = false;
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let Ok(state) = pause::watch(&self.database).await else { continue };
            match state {
                // A new process would find the same state.
                PauseState::Sending | PauseState::Paused | PauseState::NewAddress => {
                    if state != started_in || is_aborted {
                        if started_in == PauseState::Sending && !is_aborted {
                            self.abort_work().await;
                        }
                        return;
                    }
                }
                // Only the workers stop. Pushes are still accepted, and the watchdog pages.
                PauseState::Copy => {}
                // A paused process has no work to stop, and stays ready.
                PauseState::Reverted | PauseState::Replaced => {
                    if started_in != PauseState::Paused && !is_aborted {
                        self.abort_work().await;
                        is_aborted = true;
                    }
                }
            }
        }
    }
}
