//! The two non-blocking file locks through which processes share one server.

use std::{fs::File, path::PathBuf};

use rustix::{
    fs::{FlockOperation, flock},
    io::Errno,
};

use super::{EmbeddedError, folders::Folders};

/// The result of trying a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Take {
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
    folder: PathBuf,
}

impl Locks {
    pub(super) fn open(folders: &Folders) -> Result<Self, EmbeddedError> {
        let [supervisor, users] = folders.lock_files();
        Ok(Self {
            supervisor: folders.open(&supervisor)?,
            users: folders.open(&users)?,
            folder: folders.data().to_owned(),
        })
    }

    /// Tries to become the supervisor, which starts and stops the server.
    pub(super) fn supervise(&self) -> Result<Take, EmbeddedError> {
        self.take(&self.supervisor, FlockOperation::NonBlockingLockExclusive)
    }

    /// Releases the supervisor lock.
    pub(super) fn stop_supervising(&self) -> Result<(), EmbeddedError> {
        self.take(&self.supervisor, FlockOperation::Unlock).map(|_| ())
    }

    /// Tries to register as a user. Not possible while another process is stopping the server.
    pub(super) fn use_it(&self) -> Result<Take, EmbeddedError> {
        self.take(&self.users, FlockOperation::NonBlockingLockShared)
    }

    /// Tries to exclude all other users, so that none joins during shutdown.
    pub(super) fn shut_out(&self) -> Result<Take, EmbeddedError> {
        self.take(&self.users, FlockOperation::NonBlockingLockExclusive)
    }

    /// Releases the shared or exclusive user lock.
    pub(super) fn stop_using(&self) -> Result<(), EmbeddedError> {
        self.take(&self.users, FlockOperation::Unlock).map(|_| ())
    }

    fn take(&self, file: &File, operation: FlockOperation) -> Result<Take, EmbeddedError> {
        loop {
            return match flock(file, operation) {
                Ok(()) => Ok(Take::Taken),
                Err(Errno::WOULDBLOCK) => Ok(Take::HeldByOther),
                Err(Errno::INTR) => continue,
                Err(error) => Err(EmbeddedError::file("lock files in", &self.folder)(error.into())),
            };
        }
    }
}
