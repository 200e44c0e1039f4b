//! The lock file of a hosted repository.
//!
//! Every push holds it shared, through Git and its child processes. The exclusive lock therefore proves that no push
//! through surehook is running or owns a ref lock. Clones do not take it. Updating a mirror takes it exclusively.

use std::fs::OpenOptions;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use tokio::time::Instant;

use crate::owner::hand_over;

/// The name of the lock file inside of a hosted repository.
pub const LOCK_FILE: &str = "surehook.lock";

const RETRY_EVERY: Duration = Duration::from_millis(20);

/// The outcome of a lock attempt.
#[derive(Debug)]
pub enum Locked {
    /// Held until every process has closed its copy of this descriptor.
    Held(OwnedFd),
    /// Another process holds a conflicting lock.
    Busy,
}

/// Takes the shared lock, waiting up to `wait_max`.
///
/// # Errors
/// The lock file cannot be opened, because the repository is missing or not writable.
pub async fn shared(repository: &Path, wait_max: Duration) -> io::Result<Locked> {
    wait(repository, FlockOperation::NonBlockingLockShared, wait_max).await
}

/// Takes the exclusive lock, waiting up to `wait_max`.
pub async fn exclusive(repository: &Path, wait_max: Duration) -> io::Result<Locked> {
    wait(repository, FlockOperation::NonBlockingLockExclusive, wait_max).await
}

async fn wait(repository: &Path, operation: FlockOperation, wait_max: Duration) -> io::Result<Locked> {
    let deadline = Instant::now() + wait_max;
    loop {
        // A blocking flock would occupy a thread.
        match take(repository, operation)? {
            Locked::Held(lock) => return Ok(Locked::Held(lock)),
            Locked::Busy if Instant::now() >= deadline => return Ok(Locked::Busy),
            Locked::Busy => tokio::time::sleep(RETRY_EVERY).await,
        }
    }
}

/// Takes the exclusive lock if no push is running.
///
/// # Errors
/// As [`shared`].
pub fn exclusive_now(repository: &Path) -> io::Result<Locked> {
    take(repository, FlockOperation::NonBlockingLockExclusive)
}

fn take(repository: &Path, operation: FlockOperation) -> io::Result<Locked> {
    let path = repository.join(LOCK_FILE);
    // A hung disk must not stop the runtime's other tasks.
    let file = surehook_core::blocking::in_place(|| {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path)?;
        hand_over(&path).map(|()| file)
    })?;
    match flock(&file, operation) {
        Ok(()) => Ok(Locked::Held(file.into())),
        Err(Errno::WOULDBLOCK) => Ok(Locked::Busy),
        Err(error) => Err(error.into()),
    }
}
