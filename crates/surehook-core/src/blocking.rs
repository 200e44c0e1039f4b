//! Runs file system calls and other blocking work off the async runtime.
#![expect(clippy::disallowed_methods, reason = "the only caller of spawn_blocking")]

use std::io;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on the blocking thread pool. Fails if it panics or the runtime shuts down first. Dropping the future
/// does not stop work that has started.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
}

/// Runs `work` on this thread, for callers that are not async. The runtime moves its other tasks elsewhere if it can.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
