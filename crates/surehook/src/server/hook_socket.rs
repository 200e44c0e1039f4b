//! Captures an imported repository when its hook sends a notification. A lost notification only delays the capture
//! until the next scan.
//!
//! Senders are not trusted. Unknown ids are dropped, notifications for one repository are coalesced, and a cooldown
//! limits captures to a fifth of a CPU per repository.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::hook_socket::{HookSocket, parse_notification, socket_path};
use surehook_capture::repository::hosted::Storage;
use surehook_outbox::Database;
use surehook_store::repositories::{self, Origin};
use tokio::net::UnixDatagram;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// A notification holds only a repository id.
const MESSAGE_BYTES_MAX: usize = 64;
/// The most concurrent captures.
const CAPTURES_MAX: usize = 4;
/// The cooldown after a capture, as a multiple of its duration.
const COOLDOWN_FACTOR: u32 = 4;
const COOLDOWN_MIN: Duration = Duration::from_millis(20);
/// An unknown id reloads the repository list at most this often.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Binds the socket and listens until stopped. If binding fails, the server relies on the scan.
pub(super) async fn run(storage: Storage, capturer: Arc<Capturer>, database: Database, stop: CancellationToken) {
    let path = socket_path(&storage.root, storage.storage_id);
    let bound = HookSocket::bind(&path).and_then(|binding| Ok((UnixDatagram::from_std(binding.socket()?)?, binding)));
    match bound {
        Ok((socket, binding)) => {
            tracing::info!(path = %binding.path().display(), "listening for hook notifications from imported repositories");
            let storage_id = storage.storage_id;
            let known = HashSet::new();
            Listener { binding, database, storage_id, capturer, known, reloaded_at: None }.run(socket, stop).await;
        }
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot bind the hook socket; only the scan captures imported repositories");
            stop.cancelled().await;
        }
    }
}

struct Listener {
    binding: HookSocket,
    database: Database,
    storage_id: Uuid,
    capturer: Arc<Capturer>,
    known: HashSet<Uuid>,
    reloaded_at: Option<Instant>,
}

/// Whether another notification arrived during a repository's capture or cooldown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Notified {
    Once,
    Again,
}

impl Listener {
    async fn run(mut self, socket: UnixDatagram, stop: CancellationToken) {
        let mut busy: HashMap<Uuid, Notified> = HashMap::new();
        let mut running: JoinSet<Uuid> = JoinSet::new();
        let slots = Arc::new(Semaphore::new(CAPTURES_MAX));
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        loop {
            let begin = tokio::select! {
                received = socket.recv(&mut bytes) => match received {
                    Ok(length) => self.repository_of(&bytes[..length]).await,
                    Err(error) => {
                        tracing::warn!(path = %self.binding.path().display(), %error, "cannot read from the hook socket");
                        return;
                    }
                },
                Some(Ok(id)) = running.join_next() => busy.remove(&id).filter(|notified| *notified == Notified::Again).map(|_| id),
                () = stop.cancelled() => break,
            };
            let Some(id) = begin else { continue };
            if let Some(notified) = busy.get_mut(&id) {
                *notified = Notified::Again;
                continue;
            }
            busy.insert(id, Notified::Once);
            running.spawn(capture(Arc::clone(&self.capturer), id, Arc::clone(&slots)));
        }
        // Cancelling is safe: the next start finds any uncommitted updates.
        running.shutdown().await;
    }

    /// The imported repository that a notification names.
    async fn repository_of(&mut self, message: &[u8]) -> Option<Uuid> {
        let id = parse_notification(message)?;
        if !self.known.contains(&id) && self.reloaded_at.is_none_or(|at| at.elapsed() >= RELOAD_INTERVAL) {
            self.reloaded_at = Some(Instant::now());
            match repositories::list_of_storage(&self.database, self.storage_id).await {
                Ok(rows) => {
                    let imported = rows.into_iter().filter(|row| row.origin == Origin::Imported);
                    self.known = imported.map(|row| row.repository_id).collect();
                }
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(error, "cannot handle a hook notification; the next scan captures the push");
                }
            }
        }
        self.known.contains(&id).then_some(id)
    }
}

/// Captures the repository, then waits for the cooldown.
async fn capture(capturer: Arc<Capturer>, repository_id: Uuid, slots: Arc<Semaphore>) -> Uuid {
    // The semaphore is never closed.
    let slot = slots.acquire().await;
    let started = Instant::now();
    if let Err(error) = capturer.capture_push(repository_id).await {
        let error = &error as &dyn std::error::Error;
        tracing::warn!(%repository_id, error, "cannot capture the repository");
    }
    let took = started.elapsed();
    drop(slot);
    tokio::time::sleep((took * COOLDOWN_FACTOR).max(COOLDOWN_MIN)).await;
    repository_id
}
