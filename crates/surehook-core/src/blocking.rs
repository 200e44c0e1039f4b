//! Runs file system calls and other blocking work off the async runtime.
#![expect(clippy::disallowed_methods, reason = "the only caller of spawn_blocking")]

use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinHandle;

/// A probe that takes longer than this is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// No further probe of a path starts while this many are stalled.
const STALLED_PER_PATH_MAX: usize = 4;

/// The path and the start of each running probe.
static PROBES: Mutex<Vec<(PathBuf, Instant)>> = Mutex::new(Vec::new());

/// Runs `work` on the blocking thread pool. Fails if it panics or the runtime shuts down first. Dropping the future
/// does not stop work that has started.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    let result = spawn(Box::new(move || Box::new(work()))).await.map_err(io::Error::other)?;
    Ok(*result.downcast().expect("the result of `work`"))
}

/// The types are erased, because the compiler would otherwise generate the runtime's task code again for each caller.
fn spawn(work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>) -> JoinHandle<Box<dyn Any + Send>> {
    tokio::task::spawn_blocking(work)
}

/// Runs `work` on this thread, for callers that are not async. The runtime moves its other tasks elsewhere if it can.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Like [`run`], for a repeated check of `path` whose caller may give up. A hung file system keeps each thread for ever,
/// so this fails at once while earlier probes of the path are stalled.
pub async fn probe<T: Send + 'static>(path: &Path, work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if stalled_paths().iter().filter(|stalled| *stalled == path).count() >= STALLED_PER_PATH_MAX {
        return Err(io::Error::new(io::ErrorKind::TimedOut, format!("{} does not respond", path.display())));
    }
    let running = RunningProbe((path.to_owned(), Instant::now()));
    PROBES.lock().push(running.0.clone());
    run(move || {
        let _running = running;
        work()
    })
    .await
}

/// The path of each stalled [`probe`].
pub fn stalled_paths() -> Vec<PathBuf> {
    let probes = PROBES.lock();
    probes.iter().filter(|(_, started)| started.elapsed() >= STALLED_AFTER).map(|(path, _)| path.clone()).collect()
}

/// Removes its entry from [`PROBES`] when it is dropped.
struct RunningProbe((PathBuf, Instant));

impl Drop for RunningProbe {
    fn drop(&mut self) {
        let mut probes = PROBES.lock();
        if let Some(index) = probes.iter().position(|probe| *probe == self.0) {
            probes.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_path_with_stalled_probes_gets_no_further_thread() {
        let hung = Path::new("/hung");
        let entry = (hung.to_owned(), Instant::now() - STALLED_AFTER);
        let mut stalled = Vec::new();
        for _ in 0..STALLED_PER_PATH_MAX {
            assert!(probe(hung, || ()).await.is_ok());
            PROBES.lock().push(entry.clone());
            stalled.push(RunningProbe(entry.clone()));
        }
        assert_eq!(probe(hung, || ()).await.unwrap_err().to_string(), "/hung does not respond");
        assert!(probe(Path::new("/other"), || ()).await.is_ok());
        stalled.pop();
        assert!(probe(hung, || ()).await.is_ok());
    }
}
