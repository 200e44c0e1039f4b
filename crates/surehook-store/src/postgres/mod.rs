//! The embedded PostgreSQL server: a cluster in the data directory, run with the installed PostgreSQL programs. It
//! opens no TCP port and touches no other cluster.
//!
//! **Sharing.** Any number of local processes can use it. The first one *supervises*: it holds an exclusive `flock`,
//! starts the server and restarts it if it exits. Later ones *join*. Every user holds a shared `flock`. Locks end with
//! their process, so a killed process needs no cleanup.
//!
//! **Shutdown.** The last user stops the server. If the supervisor leaves earlier, another user takes over. So a short
//! command can start the server and exit after a service has joined, without breaking the service's connections or
//! changing the URL.
//!
//! **Recovery.** If the supervisor is killed, the server keeps running, and a current or later user adopts it. If the
//! postmaster is killed, its orphaned backends are terminated and it restarts with the same socket directory. A
//! supervisor that cannot restart it releases its lock between attempts, so that a command makes its own attempt and
//! reports the cause.
//!
//! **Containers.** A server in another container is missing from `/proc`, but its socket on the shared volume accepts
//! connections. The supervisor uses that server and leaves its files alone, and starts its own once the socket is
//! closed.
//!
//! **Access.** The socket's directory has mode 0700, so only the server's account and root can connect. Both can read
//! the cluster's files anyway, so there is no password. Under root, the server runs as an unprivileged account.
//!
//! **Alternatives.** A second storage engine would duplicate the locking, the ordering and their tests. Downloading
//! PostgreSQL at run time would fail offline and bypass security updates.

mod account;
mod binaries;
pub mod data_directory;
mod database;
pub mod dump;
mod error;
mod existing_data;
mod layout;
mod locks;
mod processes;
mod server;
mod startup;
mod supervision;

use std::path::{Path, PathBuf};
use std::{sync::Arc, time::Duration};

use database::Readiness;
pub use error::EmbeddedError;
use existing_data::ExistingData;
use layout::Layout;
use locks::{LockAttempt, Locks};
use processes::Running;
use startup::Startup;
use supervision::{Supervision, SupervisionState};
use tokio::{sync::Mutex, task::JoinHandle};
use tokio_util::sync::CancellationToken;

/// How long [`open`] waits for a server that another process is starting or stopping.
const OPEN_WITHIN: Duration = Duration::from_secs(90);

/// Selects a database in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Repositories and their outbox: `surehook`.
    Surehook,
    /// The receiver's inbox: `surehook_receive`.
    Receive,
}

impl Role {
    /// The database's name.
    pub fn database(self) -> &'static str {
        match self {
            Self::Surehook => "surehook",
            Self::Receive => "surehook_receive",
        }
    }
}

/// A handle that keeps the server running. Release it with [`Embedded::stop`].
#[derive(Debug)]
pub struct Embedded {
    url: String,
    supervision: Arc<Mutex<Supervision>>,
    stop: CancellationToken,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// Joins or starts the server of the data directory `data`. Creates the directory, the cluster and the database of
/// `role` if they are missing, unless the directory has repositories that belong to another database.
///
/// The server accepts connections at [`Embedded::url`] until [`Embedded::stop`]. After an error, a server that no other
/// handle uses is stopped. Safe to call concurrently, within and across processes.
pub async fn open(data: &Path, role: Role) -> Result<Embedded, EmbeddedError> {
    let (embedded, socket) = open_cluster(data, role).await?;
    let prepared = async {
        if !has_database(data, &socket, role).await? {
            database::create(&socket, role.database()).await?;
        }
        Ok::<_, EmbeddedError>(())
    };
    match prepared.await {
        Ok(()) => Ok(embedded),
        Err(error) => {
            log_failure_to_stop(embedded.stop().await);
            Err(error)
        }
    }
}

/// Like [`open`], but returns `None` instead of creating the directory, the cluster or the database.
pub async fn open_existing(data: &Path, role: Role) -> Result<Option<Embedded>, EmbeddedError> {
    if is_absent(data, role) {
        return Ok(None);
    }
    let (embedded, socket) = open_cluster(data, role).await?;
    match has_database(data, &socket, role).await {
        Ok(true) => Ok(Some(embedded)),
        found => {
            log_failure_to_stop(embedded.stop().await);
            found.map(|_| None)
        }
    }
}

/// Also returns the directory of the server's socket. The database of `role` may not exist yet.
async fn open_cluster(data: &Path, role: Role) -> Result<(Embedded, PathBuf), EmbeddedError> {
    existing_data::check_cluster(data, role)?;
    let layout = Layout::prepare(data)?;
    let locks = Locks::open(&layout)?;
    let mut supervision = Supervision::new(layout, locks, role);
    let socket = match bring_up_or_join(&mut supervision).await {
        Ok(socket) => socket,
        Err(error) => {
            log_failure_to_stop(supervision.leave().await);
            return Err(error);
        }
    };
    let url = database::url(&socket, role.database());
    let supervision = Arc::new(Mutex::new(supervision));
    let stop = CancellationToken::new();
    let task = supervision::start(Arc::clone(&supervision), stop.clone());
    Ok((Embedded { url, supervision, stop, task: Mutex::new(Some(task)) }, socket))
}

/// Fails if the database of `role` is missing although `data` has files that belong to it.
async fn has_database(data: &Path, socket: &Path, role: Role) -> Result<bool, EmbeddedError> {
    let existing = ExistingData::of_database(data, role);
    if database::exists(socket, role.database()).await? {
        return Ok(true);
    }
    existing.map_or(Ok(false), |existing| Err(existing.into_error()))
}

fn log_failure_to_stop(stopped: Result<(), EmbeddedError>) {
    if let Err(error) = stopped {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot stop PostgreSQL");
    }
}

/// Whether `data` certainly has no installation. If it cannot be inspected or has lost its cluster, [`open`] reports that.
fn is_absent(data: &Path, role: Role) -> bool {
    matches!(data.join("postgres").try_exists(), Ok(false)) && existing_data::check_cluster(data, role).is_ok()
}

/// Whether `cluster` belongs to an embedded server whose program has been updated since it started. False if this
/// process cannot inspect the server.
pub fn awaits_restart(cluster: &Path) -> bool {
    let is_embedded = cluster.ends_with("postgres") && cluster.with_file_name("postgres.socket").exists();
    match processes::running(cluster) {
        Running::Postmaster(pid) => is_embedded && processes::has_replaced_program(pid),
        Running::SingleUser(_) | Running::Stopped => false,
    }
}

async fn bring_up_or_join(supervision: &mut Supervision) -> Result<PathBuf, EmbeddedError> {
    let startup = Startup::begin(supervision.layout());
    loop {
        if supervision.try_supervise()? == SupervisionState::Supervisor {
            return supervision.bring_up().await;
        }
        // Only the user lock guarantees that the server stays up.
        if supervision.locks().register_user()? == LockAttempt::Taken {
            if let Some(socket) = supervision.layout().recorded_socket() {
                match database::probe(&socket).await {
                    Readiness::Ready => return Ok(socket),
                    Readiness::Unresponsive => {
                        let layout = supervision.layout();
                        let waited = Duration::from_secs(startup.elapsed().as_secs());
                        return Err(EmbeddedError::NotReady { cluster: layout.cluster(), log: layout.log(), waited });
                    }
                    readiness => startup.check(supervision.layout(), readiness)?,
                }
            }
            supervision.locks().stop_using()?;
        }
        if startup.elapsed() > OPEN_WITHIN {
            return Err(EmbeddedError::Silent { data: supervision.layout().data().to_owned(), waited: OPEN_WITHIN });
        }
        poll_delay().await;
    }
}

impl Embedded {
    /// The connection string, as `host='…' user='surehook' dbname='…'`. It survives restarts and changes of supervisor.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Releases the handle. The last one triggers a fast shutdown, so close connection pools first. Idempotent. After
    /// an error the server is still running, and the next [`open`] adopts it.
    pub async fn stop(&self) -> Result<(), EmbeddedError> {
        self.stop.cancel();
        if let Some(task) = self.task.lock().await.take() {
            // A panic in the task has already been logged.
            let _ = task.await;
        }
        self.supervision.lock().await.leave().await
    }
}

impl Drop for Embedded {
    /// Cancels the monitoring task, which releases the server as long as the runtime is still alive.
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The delay between polls of a lock, a process or a starting server.
async fn poll_delay() {
    tokio::time::sleep(Duration::from_millis(25)).await;
}

/// Shows that a service is preparing its database in `data`, until the file is dropped. After a failure, [`open`] reports the cause.
pub fn lock_for_service(data: &Path, role: Role) -> Option<std::fs::File> {
    existing_data::check_cluster(data, role).ok()?;
    let directory = std::fs::File::open(Layout::prepare(data).ok()?.data()).ok()?;
    directory.lock_shared().ok()?;
    Some(directory)
}

/// Whether a service is preparing its database in `data`.
pub fn has_starting_service(data: &Path) -> bool {
    std::fs::File::open(data)
        .is_ok_and(|directory| matches!(directory.try_lock(), Err(std::fs::TryLockError::WouldBlock)))
}

/// Returns when no service is preparing its database in `data`, or when that has taken too long.
pub async fn wait_for_starting_service(data: &Path) {
    let deadline = tokio::time::Instant::now() + OPEN_WITHIN;
    while has_starting_service(data) && tokio::time::Instant::now() < deadline {
        poll_delay().await;
    }
}
