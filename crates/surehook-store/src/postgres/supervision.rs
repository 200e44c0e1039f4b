//! Keeps the server running while any process uses it, and passes supervision between processes.
#![expect(clippy::disallowed_methods, reason = "starts the task that Embedded::stop joins")]

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::{sync::Mutex, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::{
    EmbeddedError, Role, existing_data,
    layout::Layout,
    locks::{LockAttempt, Locks},
    server::{self, Server},
};

/// How often the supervisor checks the server, and other processes check the supervisor.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest delay between attempts to start the server.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A handle's responsibility for the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SupervisionState {
    /// Starts, monitors and stops it.
    Supervisor,
    /// Uses it, and takes over if the supervisor exits.
    Joined,
}

/// The supervision state of one handle.
#[derive(Debug)]
pub(super) struct Supervision {
    layout: Layout,
    locks: Locks,
    role: Role,
    state: SupervisionState,
    server: Option<Server>,
    /// [`Supervision::leave`] has been called, successfully or not.
    has_left: bool,
}

impl Supervision {
    pub(super) fn new(layout: Layout, locks: Locks, role: Role) -> Self {
        Self { layout, locks, role, state: SupervisionState::Joined, server: None, has_left: false }
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.layout
    }

    pub(super) fn locks(&self) -> &Locks {
        &self.locks
    }

    /// Becomes the supervisor if there is none.
    pub(super) fn try_supervise(&mut self) -> Result<SupervisionState, EmbeddedError> {
        if self.state == SupervisionState::Joined && self.locks.supervise()? == LockAttempt::Taken {
            self.state = SupervisionState::Supervisor;
        }
        Ok(self.state)
    }

    /// Starts or adopts the server, and returns its socket directory. Only the supervisor calls this.
    pub(super) async fn bring_up(&mut self) -> Result<PathBuf, EmbeddedError> {
        while self.locks.register_user()? == LockAttempt::HeldByOther {
            // Only the supervisor stops the server, so the other holder is only probing and will release the lock.
            super::poll_delay().await;
        }
        // The cluster may have been moved since this handle was opened.
        existing_data::check_cluster(self.layout.data(), self.role)?;
        server::bring_up(&self.layout, &mut self.server).await
    }

    /// Restarts the server if it has exited, or takes over if the supervisor has.
    async fn poll(&mut self) -> Result<(), EmbeddedError> {
        match self.state {
            SupervisionState::Supervisor => {
                let is_running = match &mut self.server {
                    Some(server) => server.is_running(&self.layout.cluster()),
                    // It is in another container.
                    None => server::is_listening(&self.layout).await,
                };
                if is_running {
                    return Ok(());
                }
                tracing::warn!(data = %self.layout.data().display(), "PostgreSQL exited; restarting it");
                self.server = None;
            }
            SupervisionState::Joined => {
                if self.try_supervise()? == SupervisionState::Joined {
                    return Ok(());
                }
                tracing::info!(data = %self.layout.data().display(), "PostgreSQL has no supervisor; taking over");
            }
        }
        if let Err(error) = self.bring_up().await {
            if self.server.is_none() {
                self.locks.stop_supervising()?;
                self.state = SupervisionState::Joined;
            }
            return Err(error);
        }
        tracing::info!(data = %self.layout.data().display(), "PostgreSQL is running");
        Ok(())
    }

    /// Releases the server. The last user stops it.
    ///
    /// Each process releases its shared lock before it checks for a supervisor, and checks for users again after it
    /// stops supervising. So when several leave at once, the last one either finds no supervisor and stops the server,
    /// or finds a supervisor whose second check is still to come.
    pub(super) async fn leave(&mut self) -> Result<(), EmbeddedError> {
        if std::mem::replace(&mut self.has_left, true) {
            return Ok(());
        }
        self.locks.stop_using()?;
        while self.locks.supervise()? == LockAttempt::Taken {
            self.state = SupervisionState::Joined;
            if self.locks.exclude_users()? == LockAttempt::Taken {
                let ended = server::stop(&self.layout, &mut self.server).await;
                // A server in another container was not stopped, and only its socket prevents a second one.
                if ended.is_ok() && !server::is_listening(&self.layout).await {
                    self.layout.remove_socket();
                }
                self.locks.stop_using()?;
                self.locks.stop_supervising()?;
                return ended;
            }
            self.locks.stop_supervising()?;
            if self.locks.exclude_users()? == LockAttempt::HeldByOther {
                break;
            }
            self.locks.stop_using()?;
        }
        self.server = None;
        Ok(())
    }

    /// Like [`Supervision::leave`], without waiting for the shutdown.
    fn leave_without_waiting(&self) {
        let last = || {
            self.locks.stop_using()?;
            let last =
                self.locks.supervise()? == LockAttempt::Taken && self.locks.exclude_users()? == LockAttempt::Taken;
            if last {
                server::request_stop(&self.layout, self.server.as_ref());
            }
            self.locks.stop_using()?;
            self.locks.stop_supervising()
        };
        if let Err(error) = last() {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot stop PostgreSQL");
        }
    }
}

impl Drop for Supervision {
    /// Best-effort cleanup if [`Supervision::leave`] was not called.
    fn drop(&mut self) {
        if !self.has_left {
            self.leave_without_waiting();
        }
    }
}

/// Starts the monitoring task, which runs until `stop` is cancelled.
pub(super) fn start(supervision: Arc<Mutex<Supervision>>, stop: CancellationToken) -> JoinHandle<()> {
    tokio::spawn(async move {
        stop.run_until_cancelled(monitor(supervision)).await;
    })
}

async fn monitor(supervision: Arc<Mutex<Supervision>>) {
    let mut pause = POLL_INTERVAL;
    loop {
        tokio::time::sleep(pause).await;
        pause = match supervision.lock().await.poll().await {
            Ok(()) => POLL_INTERVAL,
            Err(error) => {
                let again_in = (pause * 2).min(PAUSE_MAX);
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    ?again_in,
                    "cannot restart PostgreSQL; will retry"
                );
                again_in
            }
        };
    }
}
