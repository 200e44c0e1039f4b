//! Captures an imported repository when its hook sends a notification. A lost notification only delays the capture
//! until the next scan.
//!
//! Senders are not trusted. Unknown ids are dropped, notifications for one repository are coalesced, and a cooldown
//! limits captures to a fifth of a CPU per repository.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::hook_socket::{HookSocket, parse_notification, socket_path};
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec, resume_panic};
use surehook_store::repositories::{self, Origin};
use tokio::net::UnixDatagram;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

use super::context::{DISPATCH_OVERDUE_AFTER, RETRY_AFTER, StorageContext};

/// A notification holds only a repository id.
const MESSAGE_BYTES_MAX: usize = 64;
/// The most concurrent captures.
const CAPTURES_MAX: usize = 4;
/// The cooldown after a capture, as a multiple of its duration.
const COOLDOWN_FACTOR: u32 = 4;
const COOLDOWN_MIN: Duration = Duration::from_millis(20);
/// An unknown id reloads the repository list at most this often.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Handles one notification or finished capture in each iteration. It is safe to cancel, because the next start finds
/// any uncommitted updates.
pub(super) struct HookListener {
    path: PathBuf,
    context: Arc<StorageContext>,
    socket: SocketState,
    /// The event that ended the wait.
    event: Option<HookEvent>,
    known: HashSet<Uuid>,
    reloaded_at: Option<Instant>,
    busy: HashMap<Uuid, Notified>,
    running: JoinSet<Uuid>,
    slots: Arc<Semaphore>,
}

enum SocketState {
    Unbound,
    Listening {
        socket: UnixDatagram,
        _binding: HookSocket,
    },
    /// Binding has failed, so the server relies on the scan.
    Unavailable,
}

enum HookEvent {
    /// The repository that a message names, unless the message is malformed.
    Received(io::Result<Option<Uuid>>),
    /// A repository's capture and cooldown have ended.
    Captured(Uuid),
}

/// Whether another notification arrived during a repository's capture or cooldown.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Notified {
    Once,
    Again,
}

impl PeriodicTask for HookListener {
    type Error = io::Error;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "doorbell",
            retry_after: RETRY_AFTER,
            // The scan still captures every push.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(DISPATCH_OVERDUE_AFTER),
            // Only events give this task work.
            ..TaskSpec::new("hook_socket", Duration::MAX, "cannot read from the hook socket")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> io::Result<NextRun> {
        if matches!(self.socket, SocketState::Unbound) {
            self.socket = self.bind();
        }
        match self.event.take() {
            Some(HookEvent::Received(Ok(Some(id)))) => {
                let is_imported = self.is_imported(id).await;
                if is_imported {
                    self.request_capture(id);
                }
            }
            Some(HookEvent::Received(Err(error))) => {
                self.socket = SocketState::Unbound;
                return Err(error);
            }
            Some(HookEvent::Captured(id)) => {
                let notified = self.busy.remove(&id);
                if notified == Some(Notified::Again) {
                    self.request_capture(id);
                }
            }
            Some(HookEvent::Received(Ok(None))) | None => {}
        }
        Ok(NextRun::AfterInterval)
    }

    async fn wake_up(&mut self) {
        let SocketState::Listening { socket, .. } = &self.socket else { return std::future::pending().await };
        let mut bytes = [0; MESSAGE_BYTES_MAX];
        self.event = tokio::select! {
            received = socket.recv(&mut bytes) => {
                Some(HookEvent::Received(received.map(|length| parse_notification(&bytes[..length]))))
            }
            Some(joined) = self.running.join_next() => resume_panic(joined).map(HookEvent::Captured),
        };
    }

    async fn finish(&mut self) {
        self.running.shutdown().await;
    }
}

impl HookListener {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self {
            path: socket_path(&context.storage.root, context.storage.storage_id),
            context,
            socket: SocketState::Unbound,
            event: None,
            known: HashSet::new(),
            reloaded_at: None,
            busy: HashMap::new(),
            running: JoinSet::new(),
            slots: Arc::new(Semaphore::new(CAPTURES_MAX)),
        }
    }

    fn bind(&self) -> SocketState {
        let listen = |binding: HookSocket| {
            let socket = UnixDatagram::from_std(binding.socket()?)?;
            Ok(SocketState::Listening { socket, _binding: binding })
        };
        let path = self.path.display();
        match HookSocket::bind(&self.path).and_then(listen) {
            Ok(listening) => {
                tracing::info!(%path, "listening for hook notifications from watched repositories");
                listening
            }
            Err(error) => {
                tracing::warn!(%path, %error, "cannot bind the hook socket; only the scan captures watched repositories");
                SocketState::Unavailable
            }
        }
    }

    /// Starts a capture, or repeats the one that is running.
    fn request_capture(&mut self, id: Uuid) {
        if let Some(notified) = self.busy.get_mut(&id) {
            *notified = Notified::Again;
            return;
        }
        self.busy.insert(id, Notified::Once);
        self.running.spawn(capture(Arc::clone(&self.context.capturer), id, Arc::clone(&self.slots)));
    }

    async fn is_imported(&mut self, id: Uuid) -> bool {
        if !self.known.contains(&id) && self.reloaded_at.is_none_or(|at| at.elapsed() >= RELOAD_INTERVAL) {
            self.reloaded_at = Some(Instant::now());
            match repositories::list_of_storage(&self.context.database, self.context.storage.storage_id).await {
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
        self.known.contains(&id)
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
