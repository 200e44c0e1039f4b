//! The two non-blocking file locks through which processes share one server.

use std::{fs::File, path::PathBuf};

use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};

use super::{EmbeddedError, layout::Layout};

/// The result of trying a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockAttempt {
    /// This handle holds it, possibly from before.
    Taken,
    /// Another handle holds it.
    HeldByOther,
}

/// The locks of one handle, released on drop or process exit.
#[derive(Debug)]
pub(super) struct Locks {
    supervisor: File,
    users: File,
    directory: PathBuf,
}

impl Locks {
    pub(super) fn open(layout: &Layout) -> Result<Self, EmbeddedError> {
        let [supervisor, users] = layout.lock_files();
        Ok(Self {
            supervisor: layout.open(&supervisor)?,
            users: layout.open(&users)?,
            directory: layout.data().to_owned(),
        })
    }

    /// Tries to become the supervisor, which starts and stops the server.
    pub(super) fn supervise(&self) -> Result<LockAttempt, EmbeddedError> {
        self.take(&self.supervisor, FlockOperation::NonBlockingLockExclusive)
    }

    /// Releases the supervisor lock.
    pub(super) fn stop_supervising(&self) -> Result<(), EmbeddedError> {
        self.take(&self.supervisor, FlockOperation::Unlock).map(|_| ())
    }

    /// Tries to register as a user. Not possible while another process is stopping the server.
    pub(super) fn register_user(&self) -> Result<LockAttempt, EmbeddedError> {
        self.take(&self.users, FlockOperation::NonBlockingLockShared)
    }

    /// Tries to exclude all other users, so that none joins during shutdown.
    pub(super) fn exclude_users(&self) -> Result<LockAttempt, EmbeddedError> {
        self.take(&self.users, FlockOperation::NonBlockingLockExclusive)
    }

    /// Releases the shared or exclusive user lock.
    pub(super) fn stop_using(&self) -> Result<(), EmbeddedError> {
        self.take(&self.users, FlockOperation::Unlock).map(|_| ())
    }

    fn take(&self, file: &File, operation: FlockOperation) -> Result<LockAttempt, EmbeddedError> {
        loop {
            return match flock(file, operation) {
                Ok(()) => Ok(LockAttempt::Taken),
                Err(Errno::WOULDBLOCK) => Ok(LockAttempt::HeldByOther),
                Err(Errno::INTR) => continue,
                Err(error) => Err(EmbeddedError::file("lock files in", &self.directory)(error.into())),
            };
        }
    }
}
