//! Prepares a repository for removal or renaming: blocks new pushes, waits for running ones, and captures their updates.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use surehook_git::directory_lock::DirectoryLock;
use surehook_git::hosted::failed;
use surehook_git::lock::{self, Locked};
use surehook_git::presence;
use surehook_store::repositories::{self, Origin, Repository};
use tokio::time::{sleep, timeout};

use super::{LifecycleError, Storage};
use crate::capture::capturer::{CaptureError, Capturer};
use crate::capture::directory;

const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(20);
/// Writers of an imported repository cannot be blocked, so capture repeats until it finds nothing, up to this limit.
const CAPTURES_MAX: usize = 20;

/// Whether to wait for running pushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunningPushes {
    Await,
    Abandon,
}

/// Blocks pushes through surehook until it is dropped.
#[derive(Debug, Default)]
pub struct Drained {
    directory_lock: Option<DirectoryLock>,
    lock: Option<OwnedFd>,
    /// Why some ref updates may not have been captured.
    pub uncaptured: Option<String>,
}

impl Storage {
    /// Drains a repository of this storage. A missing or damaged one is not an error, so that it can still be removed.
    pub async fn drain(&self, repository: &Repository, running: RunningPushes) -> Result<Drained, LifecycleError> {
        let mut drained = Drained::default();
        if !repository.state.is_followed() || repository.storage_id != self.storage_id {
            return Ok(drained);
        }
        self.recover_moves().await?;
        let path = repository.git_dir(&self.root);
        if directory::open(&path, repository.repository_id).is_ok() {
            let busy = || LifecycleError::Busy(repository.name.clone());
            drained.directory_lock = Some(
                DirectoryLock::exclusive(&path, WAIT_MAX).await.map_err(failed("locking", &path))?.ok_or_else(busy)?,
            );
        }
        let current = repositories::find_by_id(&self.database, repository.repository_id).await?;
        if !current.is_some_and(|current| current.state.is_followed() && current.path == repository.path) {
            return Err(LifecycleError::Changed(repository.name.clone()));
        }
        if drained.directory_lock.is_some() {
            let wait_max = if running == RunningPushes::Await { WAIT_MAX } else { Duration::ZERO };
            match (timeout(wait_max, wait_for_pushes(&path, repository.origin)).await, running) {
                (Ok(lock), _) => drained.lock = lock.map_err(failed("locking", &path))?,
                (Err(_), RunningPushes::Await) => return Err(LifecycleError::Busy(repository.name.clone())),
                (Err(_), RunningPushes::Abandon) => drained.uncaptured = Some("it was still in use".into()),
            }
        }
        if self.is_mirror(repository.repository_id).await? && !self.has_usable_mirror(repository).await? {
            return Ok(drained);
        }
        drained.uncaptured = self.capture_remaining(repository).await?.or(drained.uncaptured);
        Ok(drained)
    }

    /// Returns the reason if something could not be captured.
    async fn capture_remaining(&self, repository: &Repository) -> Result<Option<String>, LifecycleError> {
        let capturer = Capturer::of_command(&self.database, &self.root);
        for _ in 0..CAPTURES_MAX {
            match capturer.capture(repository.repository_id).await {
                Ok(found) if found.events > 0 || found.unsettled > 0 => {}
                Ok(found) if found.set_aside > 0 => return Ok(Some("some refs cannot be recorded".into())),
                Ok(found) => return Ok(found.unknown.into_iter().next()),
                Err(error @ (CaptureError::Unavailable(_) | CaptureError::Held(_))) => {
                    return Ok(Some(error.to_string()));
                }
                Err(source) => return Err(LifecycleError::Capture { name: repository.name.clone(), source }),
            }
        }
        Ok(Some("its refs are still changing".into()))
    }
}

/// For a hosted repository, returns its exclusive lock, which also keeps maintenance and backups out.
async fn wait_for_pushes(path: &Path, origin: Origin) -> io::Result<Option<OwnedFd>> {
    match origin {
        Origin::Hosted => loop {
            if let Locked::Held(lock) = lock::exclusive_now(path)? {
                return Ok(Some(lock));
            }
            sleep(POLL_EVERY).await;
        },
        Origin::Imported => {
            for process in presence::receive_packs(path)? {
                while presence::is_receive_pack(&process) {
                    sleep(POLL_EVERY).await;
                }
            }
            Ok(None)
        }
    }
}
