//! Acquires and renews the lease of the server's storage, and runs the storage's loops for as long as it is held.
//!
//! A server becomes a standby when the database shows another holder, or when its storage keeps failing the self-check
//! and a standby is ready. While the database is unavailable nobody can capture, so an outage changes no role.

use std::fs::File;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use surehook_app::alerts::sql::outages;
use surehook_capture::capture::storage::STORAGE_ID_FILE;
use surehook_capture::repository::hosted::Storage;
use surehook_core::model::installation::self_check::SelfCheckStatus;
use surehook_runtime::error::error_chain;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{
    NextRun, OnFailure, OnStall, PeriodicTask, Runner, TaskSpec, resume_panic,
};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::installation::leases::{self, Candidate, Lease, TERM_S, Takeover};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use super::context::StorageContext;

const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";
const RENEW_EVERY: Duration = Duration::from_secs(2);
/// The interval of a standby's checks, and of retries.
const POLL_EVERY: Duration = Duration::from_millis(250);
const STANDBY_HEARTBEAT_EVERY: Duration = Duration::from_secs(5);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Every lease has expired after a database outage. A standby gives the active server this long to renew its own.
pub(super) const OUTAGE_GRACE: Duration = Duration::from_secs(TERM_S as u64);
/// A takeover completes interrupted repository operations, which can erase large directories.
const OVERDUE_AFTER: Duration = Duration::from_secs(1800);
/// A longer clean-up is repeated after the start, when the self-check can notice a hung disk.
const STARTUP_CLEAN_UP_MAX: Duration = Duration::from_secs(30);

/// Keeps one server's lease.
pub(super) struct Keeper {
    pub(super) lease: Lease,
    database: Database,
    storage: Storage,
    candidate: Candidate,
    _directory: Option<DirectoryUse>,
    stop: CancellationToken,
    task: TaskTracker,
}

impl Keeper {
    /// Takes the lease if it is free. Otherwise the server starts as a standby.
    pub(super) async fn open(database: &Database, storage: &Storage, public_url: &str) -> Result<Self, DatabaseError> {
        let directory = DirectoryUse::register(storage).await;
        let is_alone = directory.as_ref().is_some_and(|directory| directory.is_alone);
        let candidate = Candidate {
            node: surehook_core::config::process_name(),
            host: surehook_core::config::node_name(),
            root: storage.root.as_os_str().as_bytes().to_vec(),
            public_url: public_url.to_owned(),
            directory: directory.as_ref().map(|directory| directory.identity.clone()),
            process: process_namespace().map(|namespace| format!("{namespace}{}", std::process::id())),
        };
        let keeper = Self {
            lease: Lease::new(storage.storage_id),
            database: database.clone(),
            storage: storage.clone(),
            candidate,
            _directory: directory,
            stop: CancellationToken::new(),
            task: TaskTracker::new(),
        };
        let takeover = if is_alone { Takeover::Restart } else { Takeover::Expired };
        let served_until = outages::served_until(&database.session().await?, storage.storage_id).await?;
        let mut epoch = keeper.lease.acquire(database, &keeper.candidate, takeover).await?;
        // The lock proves nothing if the volume was unmounted or replaced since the holder started.
        if epoch.is_none()
            && let Some(holder) = leases::holder_at(database, storage.storage_id, &keeper.candidate.root).await?
            && has_ended(&holder)
        {
            leases::release_of(database, storage.storage_id, &holder).await?;
            epoch = keeper.lease.acquire(database, &keeper.candidate, takeover).await?;
        }
        if let Some(epoch) = epoch {
            if let Some(served_until) = served_until {
                outages::record_server_start(&database.session().await?, served_until).await?;
            }
            let _ = timeout(STARTUP_CLEAN_UP_MAX, keeper.activate(epoch, &SelfCheckStatus::default())).await;
        } else {
            keeper.lease.stand_by(database, &keeper.candidate.node).await?;
            tracing::warn!(storage_id = %storage.storage_id, "another server is active for this storage; standing by (a standby delivers, but does not serve Git)");
        }
        Ok(keeper)
    }

    /// Starts the tasks of `context` whenever the server becomes active. They stop when it loses the lease, or with
    /// `runner`. The lease itself is renewed until [`Self::stop`].
    pub(super) fn start(self, runner: &Runner, context: Arc<StorageContext>) -> Arc<Self> {
        let keeper = Arc::new(self);
        let new_task = {
            let keeper = Arc::clone(&keeper);
            let runner = runner.clone();
            move || LeaseTask::new(Arc::clone(&keeper), runner.clone(), Arc::clone(&context))
        };
        keeper.task.spawn(runner.until(keeper.stop.clone()).run(new_task));
        keeper
    }

    /// Hands the lease over. Call it after pushes and loops have ended. Idempotent.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.task.close();
        self.task.wait().await;
        self.lease.set_epoch(None);
        if !matches!(timeout(ATTEMPT_TIMEOUT, self.lease.release(&self.database)).await, Ok(Ok(()))) {
            tracing::debug!("cannot release the storage's lease; it expires instead");
        }
    }

    /// Cleans up after the previous holder, then starts to accept pushes. Returns false if the lease ended meanwhile.
    async fn activate(&self, epoch: i64, self_check: &SelfCheckStatus) -> bool {
        // A task of its own, because it can block its thread.
        let work = clean_up(self.lease.clone(), self.database.clone(), self.storage.clone());
        let mut work = AbortOnDropHandle::new(tokio::spawn(work));
        loop {
            if let Ok(joined) = timeout(RENEW_EVERY, &mut work).await {
                resume_panic(joined);
                self.lease.set_epoch(Some(epoch));
                return true;
            }
            match self.keep(epoch, self_check).await {
                Ok(true) => {}
                Ok(false) => return false,
                Err(error) => tracing::debug!(%error, "cannot renew the storage's lease during the clean-up"),
            }
        }
    }

    /// Renews the lease, or gives it to a standby if the storage keeps failing. Returns whether it is still held.
    ///
    /// Without a standby the server stays active: it may still serve fetches and capture imported repositories.
    async fn keep(&self, epoch: i64, self_check: &SelfCheckStatus) -> Result<bool, LeaseError> {
        let Self { lease, database, storage, .. } = self;
        if self_check.is_storage_failing() && unless_late(lease.has_standby(database)).await? {
            tracing::warn!(storage_id = %storage.storage_id, "this server cannot use its storage; giving the lease to a standby");
            lease.set_epoch(None);
            // Otherwise the lease expires.
            let _ = unless_late(lease.release(database)).await;
            return Ok(false);
        }
        let is_held = unless_late(lease.renew(database, epoch)).await?;
        if !is_held {
            lease.set_epoch(None);
            tracing::warn!(storage_id = %storage.storage_id, "lost the storage's lease to another server; standing by");
        }
        Ok(is_held)
    }
}

async fn clean_up(lease: Lease, database: Database, storage: Storage) {
    if let Err(error) = lease.abort_captures(&database).await {
        tracing::warn!(error = %error_chain(&error), "cannot abort the captures of the previous server");
    }
    match storage.finish_leftovers().await {
        Ok(finished) if finished == Default::default() => {}
        Ok(finished) => {
            let created = finished.created;
            let deleted = finished.deleted;
            tracing::info!(created, deleted, "completed interrupted repository operations");
        }
        Err(error) => {
            tracing::error!(error = %error_chain(&error), "cannot complete interrupted repository operations");
        }
    }
}

/// Renews the lease while the server is active, and tries to acquire it while the server stands by.
struct LeaseTask {
    keeper: Arc<Keeper>,
    runner: Runner,
    context: Arc<StorageContext>,
    /// Stops the storage's tasks when it is dropped.
    term: Option<DropGuard>,
    heartbeat_at: Instant,
    grace_ends_at: Instant,
}

#[derive(Debug, thiserror::Error)]
enum LeaseError {
    #[error(transparent)]
    Database(#[from] DatabaseError),
    #[error("the database did not respond in time")]
    TimedOut,
}

impl PeriodicTask for LeaseTask {
    type Error = LeaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            retry_after: POLL_EVERY,
            // A health check reports a storage whose lease has expired.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(OVERDUE_AFTER),
            ..TaskSpec::new("lease", RENEW_EVERY, "cannot check the storage's lease")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, LeaseError> {
        if self.term.is_some() {
            return self.renew().await;
        }
        if !self.keeper.lease.is_active() && !self.try_take_over().await? {
            return Ok(NextRun::After(POLL_EVERY));
        }
        let stop = self.runner.child_token();
        self.term = Some(stop.clone().drop_guard());
        self.context.start_tasks(&self.runner.until(stop));
        Ok(NextRun::AfterInterval)
    }
}

impl LeaseTask {
    fn new(keeper: Arc<Keeper>, runner: Runner, context: Arc<StorageContext>) -> Self {
        let now = Instant::now();
        Self { keeper, runner, context, term: None, heartbeat_at: now, grace_ends_at: now }
    }

    async fn renew(&mut self) -> Result<NextRun, LeaseError> {
        if let Some(epoch) = self.keeper.lease.epoch()
            && self.keeper.keep(epoch, &self.context.self_check).await?
        {
            return Ok(NextRun::AfterInterval);
        }
        self.term = None;
        self.heartbeat_at = Instant::now();
        self.grace_ends_at = Instant::now();
        Ok(NextRun::Now)
    }

    /// Returns whether the server has become active.
    async fn try_take_over(&mut self) -> Result<bool, LeaseError> {
        let Keeper { lease, database, storage, candidate, .. } = &*self.keeper;
        if self.context.self_check.is_storage_suspect() {
            // The active server must not count on this one.
            if self.heartbeat_at <= Instant::now() {
                unless_late(lease.release(database)).await?;
                self.heartbeat_at = Instant::now() + STANDBY_HEARTBEAT_EVERY;
            }
            return Ok(false);
        }
        let takeover = if Instant::now() < self.grace_ends_at { Takeover::None } else { Takeover::Expired };
        let poll = async {
            if self.heartbeat_at <= Instant::now() {
                unless_late(lease.stand_by(database, &candidate.node)).await?;
                self.heartbeat_at = Instant::now() + STANDBY_HEARTBEAT_EVERY;
            }
            // Only a timely read shows that the holder has failed. A statement that waited for a frozen database finds
            // every lease expired.
            if unless_late(lease.is_held_by_another(database)).await? {
                return Ok(None);
            }
            unless_late(lease.acquire(database, candidate, takeover)).await
        };
        let acquired = poll.await;
        if acquired.is_err() {
            self.grace_ends_at = Instant::now() + OUTAGE_GRACE;
        }
        let Some(epoch) = acquired? else { return Ok(false) };
        if !self.keeper.activate(epoch, &self.context.self_check).await {
            return Ok(false);
        }
        tracing::info!(storage_id = %storage.storage_id, epoch, "took over as the active server of the storage");
        Ok(true)
    }
}

/// Fails if the statement is late, but only after it has ended. Dropping it would return a busy connection to the pool,
/// so that stalled commits would block every reader. The pool ends a call that is lost.
async fn unless_late<T>(query: impl Future<Output = Result<T, DatabaseError>>) -> Result<T, LeaseError> {
    let started = Instant::now();
    let value = query.await?;
    if started.elapsed() < ATTEMPT_TIMEOUT { Ok(value) } else { Err(LeaseError::TimedOut) }
}

/// The prefix that makes a process id unique among all machines and containers.
fn process_namespace() -> Option<String> {
    let boot = std::fs::read_to_string(BOOT_ID_FILE).ok()?;
    Some(format!("{}:{}:", boot.trim(), std::fs::metadata("/proc/self/ns/pid").ok()?.ino()))
}

/// Whether a process is known to have ended. Signal 0 only checks that it exists.
fn has_ended(process: &str) -> bool {
    let pid = process_namespace().and_then(|namespace| process.strip_prefix(namespace.as_str())?.parse::<i32>().ok());
    pid.filter(|pid| *pid > 0).and_then(Pid::from_raw).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
}

/// A shared lock on the storage's id file, which every server holds until it ends.
struct DirectoryUse {
    _file: File,
    identity: String,
    /// No other server had the lock, so one that took the lease in this directory has ended.
    is_alone: bool,
}

impl DirectoryUse {
    /// `None` if the storage is unavailable or does not support locks.
    async fn register(storage: &Storage) -> Option<Self> {
        storage.check().ok()?;
        let file = File::open(storage.root.join(STORAGE_ID_FILE)).ok()?;
        let is_alone = file.try_lock().is_ok() && file.unlock().is_ok();
        if file.try_lock_shared().is_err() {
            // Another server is making the same check.
            sleep(POLL_EVERY).await;
            file.try_lock_shared().ok()?;
        }
        // A lock proves nothing about other machines, where a cloned volume has the same device and inode.
        let boot = std::fs::read_to_string(BOOT_ID_FILE);
        let boot = boot.unwrap_or_else(|_| surehook_core::config::node_name());
        let metadata = file.metadata().ok()?;
        Some(Self { identity: format!("{}:{}:{}", boot.trim(), metadata.dev(), metadata.ino()), _file: file, is_alone })
    }
}
