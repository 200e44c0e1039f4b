//! An advisory lock on a directory itself. It writes nothing and ends with its process, so a crash leaves nothing blocked.
//!
//! A push holds the gate of its repository shared until git has started. Closing the gate therefore stops new pushes at
//! once, while the running ones finish.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

const RETRY_EVERY: Duration = Duration::from_millis(10);

/// Held until dropped.
#[derive(Debug)]
pub struct DirectoryLock(File);

impl DirectoryLock {
    /// Keeps the gate from being closed. `None`: it was still closed after `wait_max`.
    pub async fn shared(directory: &Path, wait_max: Duration) -> io::Result<Option<Self>> {
        Self::lock(directory, wait_max, File::try_lock_shared).await
    }

    /// Closes the gate. `None`: it was still in use after `wait_max`.
    pub async fn exclusive(directory: &Path, wait_max: Duration) -> io::Result<Option<Self>> {
        Self::lock(directory, wait_max, File::try_lock).await
    }

    async fn lock(
        directory: &Path,
        wait_max: Duration,
        try_lock: fn(&File) -> Result<(), TryLockError>,
    ) -> io::Result<Option<Self>> {
        let deadline = Instant::now() + wait_max;
        // The final `.` fails on anything but a directory; opening a pipe would block.
        let file = File::open(directory.join("."))?;
        loop {
            match try_lock(&file) {
                Ok(()) => return Ok(Some(Self(file))),
                Err(TryLockError::WouldBlock) if Instant::now() >= deadline => return Ok(None),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(RETRY_EVERY).await,
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing is not enough while a child process is between fork and exec.
        let _ = self.0.unlock();
    }
}
