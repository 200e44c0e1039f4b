//! Keeps the server running while any process uses it, and passes supervision between processes.
#![expect(clippy::disallowed_methods, reason = "starts the task that Embedded::stop joins")]

use std::{path::PathBuf, sync::Arc, time::Duration};

use tokio::{sync::Mutex, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::{
    EmbeddedError,
    folders::Folders,
    locks::{Locks, Take},
    server::{self, Server},
};

/// How often the supervisor checks the server, and other processes check the supervisor.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The longest delay between attempts to start the server.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A handle's responsibility for the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// Starts, monitors and stops it.
    Supervisor,
    /// Uses it, and takes over if the supervisor exits.
    Joined,
}

/// The supervision state of one handle.
#[derive(Debug)]
pub(super) struct Keeper {
    folders: Folders,
    locks: Locks,
    part: Part,
    server: Option<Server>,
    /// [`Keeper::leave`] has been called, successfully or not.
    has_left: bool,
}

impl Keeper {
    pub(super) fn new(folders: Folders, locks: Locks) -> Self {
        Self { folders, locks, part: Part::Joined, server: None, has_left: false }
    }

    pub(super) fn folders(&self) -> &Folders {
        &self.folders
    }

    pub(super) fn locks(&self) -> &Locks {
        &self.locks
    }

    /// Becomes the supervisor if there is none.
    pub(super) fn take_part(&mut self) -> Result<Part, EmbeddedError> {
        if self.part == Part::Joined && self.locks.supervise()? == Take::Taken {
            self.part = Part::Supervisor;
        }
        Ok(self.part)
    }

    /// Starts or adopts the server, and returns its socket directory. Only the supervisor calls this.
    pub(super) async fn bring_up(&mut self) -> Result<PathBuf, EmbeddedError> {
        while self.locks.use_it()? == Take::HeldByOther {
            // Only the supervisor stops the server, so the other holder is only probing and will release the lock.
            super::between_looks().await;
        }
        server::bring_up(&self.folders, &mut self.server).await
    }

    /// Restarts the server if it has exited, or takes over if the supervisor has.
    async fn look(&mut self) -> Result<(), EmbeddedError> {
        match self.part {
            Part::Supervisor => {
                if self.server.as_mut().is_some_and(|server| server.lives(&self.folders.cluster())) {
                    return Ok(());
                }
                tracing::warn!(data = %self.folders.data().display(), "PostgreSQL exited; restarting it");
                self.server = None;
            }
            Part::Joined => {
                if self.take_part()? == Part::Joined {
                    return Ok(());
                }
                tracing::info!(data = %self.folders.data().display(), "PostgreSQL's supervisor exited; taking over");
            }
        }
        self.bring_up().await?;
        tracing::info!(data = %self.folders.data().display(), "PostgreSQL is running");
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
        while self.locks.supervise()? == Take::Taken {
            self.part = Part::Joined;
            if self.locks.shut_out()? == Take::Taken {
                let ended = server::end(&self.folders, &mut self.server).await;
                if ended.is_ok() {
                    self.folders.remove_socket();
                }
                self.locks.stop_using()?;
                self.locks.stop_supervising()?;
                return ended;
            }
            self.locks.stop_supervising()?;
            if self.locks.shut_out()? == Take::HeldByOther {
                break;
            }
            self.locks.stop_using()?;
        }
        self.server = None;
        Ok(())
    }

    /// Like [`Keeper::leave`], without waiting for the shutdown.
    fn leave_at_once(&self) {
        let last = || {
            self.locks.stop_using()?;
            let last = self.locks.supervise()? == Take::Taken && self.locks.shut_out()? == Take::Taken;
            if last {
                server::ask_to_end(&self.folders, self.server.as_ref());
            }
            self.locks.stop_using()?;
            self.locks.stop_supervising()
        };
        if let Err(error) = last() {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot stop PostgreSQL");
        }
    }
}

impl Drop for Keeper {
    /// Best-effort cleanup if [`Keeper::leave`] was not called.
    fn drop(&mut self) {
        if !self.has_left {
            self.leave_at_once();
        }
    }
}

/// Starts the monitoring task, which runs until `stop` is cancelled.
pub(super) fn start(keeper: Arc<Mutex<Keeper>>, stop: CancellationToken) -> JoinHandle<()> {
    tokio::spawn(async move {
        stop.run_until_cancelled(keep(keeper)).await;
    })
}

async fn keep(keeper: Arc<Mutex<Keeper>>) {
    let mut pause = LOOK_EVERY;
    loop {
        tokio::time::sleep(pause).await;
        pause = match keeper.lock().await.look().await {
            Ok(()) => LOOK_EVERY,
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
