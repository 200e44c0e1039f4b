//! Runs the discovery passes of watched directories, and passes their repositories to the ref monitor.

mod inotify;
mod refs;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use parking_lot::Mutex;
use rustix::fs::inotify::ReadFlags;
use surehook_capture::repository::hosted::Storage;
use surehook_capture::repository::watched::{self, Discovered, Discovery, Pass, THOROUGH_EVERY, WatchLock};
use surehook_core::files::Version;
use surehook_git::hooks::{self, records};
use surehook_git::owner::Owner;
use surehook_git::scope::RefScope;
use surehook_outbox::internal::LogThrottle;
use surehook_outbox::{Database, DatabaseError, crash};
use surehook_store::watches::{self, Member, Watch};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::inotify::Notifier;
use self::refs::{RefMonitor, Targets};
use super::scan::Scan;

/// The interval after a directory has changed. It then doubles, while a new repository settles.
const INTERVAL_MIN: Duration = Duration::from_millis(40);
const INTERVAL_MAX: Duration = Duration::from_secs(4);
/// No command locks a watched directory for this long.
const LOCKED_MAX: Duration = Duration::from_secs(300);

/// Runs until stopped. Passes and captures are safe to cancel. `record` is called with whether each pass succeeded.
pub(super) async fn run(scan: Scan, record: impl Fn(bool) + Sync, stop: CancellationToken) {
    let (sender, receiver) = mpsc::channel(1);
    let notifier = Notifier::new(|event| event.events().intersects(ReadFlags::ISDIR | ReadFlags::UNMOUNT));
    let discoverer = Discoverer {
        storage: scan.storage,
        database: scan.database,
        notifier: Arc::new(notifier),
        locked_since: Mutex::default(),
    };
    tokio::select! {
        () = discoverer.run(sender, &record) => {}
        () = RefMonitor::new(scan.capturer).run(receiver) => {}
        () = stop.cancelled() => {}
    }
    record(true);
}

struct Discoverer {
    storage: Storage,
    database: Database,
    notifier: Arc<Notifier>,
    /// The watches whose directory another process has locked.
    locked_since: Mutex<HashMap<Uuid, Instant>>,
}

/// What a pass without unfinished work has seen. While none of it changes, a quick pass would find nothing.
///
/// It does not rely on inotify, which only shortens the wait for the next comparison.
#[derive(Default)]
struct Snapshot {
    watches: Vec<Watch>,
    members_digest: String,
    /// The directories between the roots and the repositories, and the skipped paths.
    paths: Vec<(PathBuf, Version)>,
    /// The start of the pass, since the epoch.
    started: Duration,
    is_settled: bool,
}

impl Discoverer {
    async fn run(&self, monitor: mpsc::Sender<Targets>, record: &(impl Fn(bool) + Sync)) {
        let mut log = LogThrottle::default();
        let mut last = Arc::default();
        let mut interval = INTERVAL_MIN;
        let mut thorough_due = Instant::now();
        loop {
            let started = Instant::now();
            let pass = if started >= thorough_due { Pass::Thorough } else { Pass::Quick };
            if pass == Pass::Thorough {
                thorough_due = started + THOROUGH_EVERY;
            }
            let result = self.discover_changes(pass, &mut last).await;
            record(result.is_ok());
            match result.inspect(|_| log.reset()) {
                Ok(Some(targets)) => drop(monitor.send(targets).await),
                Ok(None) => {}
                Err(error) => {
                    if log.record_failure() {
                        tracing::warn!(error = &error as &dyn std::error::Error, "cannot check watched directories");
                    }
                    interval = super::scan::RESTART_AFTER;
                }
            }
            interval = tokio::select! {
                _ = self.notifier.changed() => INTERVAL_MIN,
                () = crash::interval("discovery", interval) => (interval * 2).min(INTERVAL_MAX),
            };
            sleep(INTERVAL_MIN).await;
        }
    }

    /// Runs a pass and replaces `last`. Returns `None` instead if it is a quick pass and nothing has changed.
    async fn discover_changes(&self, pass: Pass, last: &mut Arc<Snapshot>) -> Result<Option<Targets>, DatabaseError> {
        let storage_id = self.storage.storage_id;
        let earlier = std::mem::take(last);
        let mut snapshot = Snapshot {
            started: UNIX_EPOCH.elapsed().unwrap_or_default(),
            watches: watches::of_storage(&self.database, storage_id).await?,
            members_digest: watches::members_digest(&self.database, storage_id).await?,
            paths: Vec::new(),
            is_settled: true,
        };
        let is_same = (&earlier.watches, &earlier.members_digest) == (&snapshot.watches, &snapshot.members_digest);
        if pass == Pass::Quick && earlier.is_settled && is_same {
            let known = Arc::clone(&earlier);
            let now = snapshot.started;
            let compare = move || known.paths.iter().all(|(path, version)| version.matches(Version::at(path, now)));
            if surehook_core::blocking::run(compare).await.unwrap_or(false) {
                *last = earlier;
                return Ok(None);
            }
        }
        tracing::debug!(?pass, "listing the watched directories");
        let targets = self.discover_all(pass, &mut snapshot).await?;
        *last = Arc::new(snapshot);
        Ok(Some(targets))
    }

    async fn discover_all(&self, pass: Pass, snapshot: &mut Snapshot) -> Result<Targets, DatabaseError> {
        let storage_id = self.storage.storage_id;
        let mut targets = Targets::new();
        let mut add = |members: Vec<Member>, scope: RefScope| {
            targets.extend(members.into_iter().map(|member| (member.repository_id, (member, scope))));
        };
        let all = snapshot.watches.clone();
        for watch in &all {
            add(self.discover(watch, pass, snapshot).await?, watched::scope(watch));
        }
        self.notifier.retain(|id| all.iter().any(|watch| watch.watch_id == *id));
        // A single repository that was imported from a forge also changes without pushes.
        let mut imported = watches::members(&self.database, storage_id, None).await?;
        imported.retain(|member| records::directory(&member.path).is_dir());
        if pass == Pass::Thorough {
            let paths: Vec<_> = imported.iter().map(|member| member.path.clone()).collect();
            let upgrade = |path: &Path| Owner::of(path)?.act(|| hooks::upgrade_recording(path));
            // An earlier script still records the pusher, and the next pass retries.
            let _ = surehook_core::blocking::run(move || paths.iter().for_each(|path| drop(upgrade(path)))).await;
        }
        add(imported, RefScope::All);
        Ok(targets)
    }

    /// Returns the repositories of one watch.
    async fn discover(
        &self,
        listed: &Watch,
        pass: Pass,
        snapshot: &mut Snapshot,
    ) -> Result<Vec<Member>, DatabaseError> {
        let storage = &self.storage;
        let database = &self.database;
        let watch_id = listed.watch_id;
        let Some(_lock) = WatchLock::acquire(&listed.path, Duration::ZERO).await else {
            snapshot.is_settled = false;
            self.report_lock(listed).await?;
            return watches::members(database, storage.storage_id, Some(watch_id)).await;
        };
        self.locked_since.lock().remove(&watch_id);
        let current = watches::of_storage(database, storage.storage_id).await?;
        let Some(watch) = current.iter().find(|watch| watch.watch_id == watch_id) else { return Ok(Vec::new()) };
        let Discovered { members, directories, status, is_settled } =
            Discovery { storage, database, watch, pass }.run().await?;
        let notifier = Arc::clone(&self.notifier);
        let started = snapshot.started;
        let add_all = move || {
            directories.iter().for_each(|directory| notifier.add(directory, watch_id));
            let paths = directories.into_iter().chain(status.skipped.into_keys().map(PathBuf::from));
            // A path that has changed since the pass started gets an unknown version.
            Vec::from_iter(paths.map(|path| (path.clone(), Version::at(&path, started))))
        };
        let paths = surehook_core::blocking::run(add_all).await;
        snapshot.is_settled &= is_settled && paths.is_ok();
        snapshot.paths.extend(paths.unwrap_or_default());
        Ok(members)
    }

    /// Lists a directory that stays locked as skipped, until the next pass replaces its status.
    async fn report_lock(&self, watch: &Watch) -> Result<(), DatabaseError> {
        let locked_for = self.locked_since.lock().entry(watch.watch_id).or_insert_with(Instant::now).elapsed();
        let mut status = watch.status.clone();
        let shown = watch.path.display().to_string();
        let reason = "another process keeps it locked, so new and moved repositories are not found; see lslocks";
        if locked_for < LOCKED_MAX || status.skipped.insert(shown, reason.into()).is_some() {
            return Ok(());
        }
        watches::save_status(&self.database, watch, &status, &[]).await
    }
}
