//! Runs the discovery passes of watched directories, and passes their repositories to the ref monitor.
//!
//! Changes are detected with inotify, and hooks only add the pusher and evidence. Gitea deletes branches and creates
//! tags without running `post-receive`, and a forge in a container cannot reach the hook socket.

mod inotify;
mod refs;
mod write_tests;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::inotify::ReadFlags;
use surehook_capture::repository::watched::{self, Discovered, Discovery, Pass, THOROUGH_EVERY, WatchLock};
use surehook_core::files::Version;
use surehook_git::hooks::{self, records};
use surehook_git::owner::Owner;
use surehook_git::scope::RefScope;
use surehook_runtime::DatabaseError;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, PeriodicTask, TaskSpec};
use surehook_store::alerts::changes::{self, Scope};
use surehook_store::conditions::HAS_IMPORTS;
use surehook_store::repositories::watches::{self, Member, Watch};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use self::inotify::Notifier;
use self::refs::Targets;
pub(super) use self::refs::{RefMonitor, SharedTargets};
pub(super) use self::write_tests::WatchTests;
use super::context::{RETRY_AFTER, StorageContext, stall_timeouts};

/// The interval after a directory has changed. It then doubles, while a new repository settles.
const INTERVAL_MIN: Duration = Duration::from_millis(40);
const INTERVAL_MAX: Duration = Duration::from_secs(4);
/// No command locks a watched directory for this long.
const LOCKED_MAX: Duration = Duration::from_secs(300);
/// The first pass over a large tree registers every repository, so it is reported late and never aborted.
const OVERDUE_AFTER_TIMEOUTS: u32 = 30;

/// Runs one pass in each iteration. A pass is safe to cancel.
pub(super) struct Discoverer {
    context: Arc<StorageContext>,
    notifier: Arc<Notifier>,
    found: SharedTargets,
    /// The watches whose directory another process has locked.
    locked_since: HashMap<Uuid, Instant>,
    last: Arc<Snapshot>,
    /// The wait after the next pass.
    interval: Duration,
    /// `None` before the first pass.
    thorough_due: Option<Instant>,
    /// A later pass must resolve them, even if the last import is gone.
    has_link_alerts: bool,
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

impl PeriodicTask for Discoverer {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            retry_after: RETRY_AFTER,
            on_stall: OnStall::Report(stall_timeouts(&self.context.config, OVERDUE_AFTER_TIMEOUTS)),
            ..TaskSpec::new("discovery", INTERVAL_MAX, "cannot check watched directories")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        if self.thorough_due.is_some() {
            // A burst of changes causes few passes.
            sleep(INTERVAL_MIN).await;
        }
        let started = Instant::now();
        let pass = if self.thorough_due.is_none_or(|due| started >= due) { Pass::Thorough } else { Pass::Quick };
        if pass == Pass::Thorough {
            self.thorough_due = Some(started + THOROUGH_EVERY);
        }
        self.follow_links(pass).await?;
        if let Some(targets) = self.discover_changes(pass).await? {
            self.found.send_replace(Arc::new(targets));
        }
        let wait = self.interval;
        self.interval = (wait * 2).min(INTERVAL_MAX);
        Ok(NextRun::After(wait))
    }

    async fn wake_up(&mut self) {
        self.notifier.changed().await;
        self.interval = INTERVAL_MIN;
    }

    fn precondition(&self) -> Option<Condition> {
        let is_idle = self.last.watches.is_empty() && self.found.borrow().is_empty() && !self.has_link_alerts;
        is_idle.then(|| Condition::new(&self.context.database, &HAS_IMPORTS))
    }
}

impl Discoverer {
    pub(super) fn new(context: Arc<StorageContext>, found: SharedTargets) -> Self {
        let notifier = Notifier::new(|event| event.events().intersects(ReadFlags::ISDIR | ReadFlags::UNMOUNT));
        Self {
            context,
            notifier: Arc::new(notifier),
            found,
            locked_since: HashMap::new(),
            last: Arc::default(),
            interval: INTERVAL_MIN,
            thorough_due: None,
            has_link_alerts: false,
        }
    }

    /// Moves the watches and imports whose symbolic links have changed, and updates the alerts about the others.
    async fn follow_links(&mut self, pass: Pass) -> Result<(), DatabaseError> {
        let problems = self.context.storage.follow_links().await?;
        if problems.is_empty() && pass == Pass::Quick {
            return Ok(());
        }
        let source = format!("links:{}", self.context.storage.storage_id);
        changes::reconcile(&self.context.database.session().await?, Scope::Source(&source), &problems).await?;
        self.has_link_alerts = !problems.is_empty();
        Ok(())
    }

    /// Runs a pass and replaces the last snapshot. Returns `None` instead if it is a quick pass and nothing has changed.
    async fn discover_changes(&mut self, pass: Pass) -> Result<Option<Targets>, DatabaseError> {
        let storage_id = self.context.storage.storage_id;
        let earlier = std::mem::take(&mut self.last);
        let mut snapshot = Snapshot {
            started: UNIX_EPOCH.elapsed().unwrap_or_default(),
            watches: watches::of_storage(&self.context.database, storage_id).await?,
            members_digest: watches::members_digest(&self.context.database, storage_id).await?,
            paths: Vec::new(),
            is_settled: true,
        };
        let is_same = (&earlier.watches, &earlier.members_digest) == (&snapshot.watches, &snapshot.members_digest);
        if pass == Pass::Quick && earlier.is_settled && is_same {
            let known = Arc::clone(&earlier);
            let now = snapshot.started;
            let compare = move || known.paths.iter().all(|(path, version)| version.matches(Version::at(path, now)));
            if surehook_core::blocking::run(compare).await.unwrap_or(false) {
                self.last = earlier;
                return Ok(None);
            }
        }
        tracing::debug!(?pass, "listing the watched directories");
        let targets = self.discover_all(pass, &mut snapshot).await?;
        self.last = Arc::new(snapshot);
        Ok(Some(targets))
    }

    async fn discover_all(&mut self, pass: Pass, snapshot: &mut Snapshot) -> Result<Targets, DatabaseError> {
        let storage_id = self.context.storage.storage_id;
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
        let mut imported = watches::members(&self.context.database, storage_id, None).await?;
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
        &mut self,
        listed: &Watch,
        pass: Pass,
        snapshot: &mut Snapshot,
    ) -> Result<Vec<Member>, DatabaseError> {
        let watch_id = listed.watch_id;
        if self.context.disks.is_hung(&listed.path) {
            return self.postpone(watch_id, snapshot).await;
        }
        let Some(_lock) = WatchLock::acquire(&listed.path, Duration::ZERO).await else {
            self.report_lock(listed).await?;
            return self.postpone(watch_id, snapshot).await;
        };
        self.locked_since.remove(&watch_id);
        let storage = &self.context.storage;
        let database = &self.context.database;
        let current = watches::of_storage(database, storage.storage_id).await?;
        let Some(watch) = current.iter().find(|watch| watch.watch_id == watch_id) else { return Ok(Vec::new()) };
        let discovery = Discovery { storage, database, watch, pass };
        let Discovered { members, directories, status, is_settled } = tokio::select! {
            discovered = discovery.run() => discovered?,
            // The other watches must not wait for this one.
            () = self.context.disks.until_stalled(&watch.path) => return self.postpone(watch_id, snapshot).await,
        };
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

    /// Leaves a watch to a later pass, and returns its known repositories.
    async fn postpone(&self, watch_id: Uuid, snapshot: &mut Snapshot) -> Result<Vec<Member>, DatabaseError> {
        snapshot.is_settled = false;
        let mut members =
            watches::members(&self.context.database, self.context.storage.storage_id, Some(watch_id)).await?;
        // The ref monitor captures a repository when it joins the list, which must not happen before it is back.
        members.retain(|member| !member.is_unavailable);
        Ok(members)
    }

    /// Lists a directory that stays locked as skipped, until the next pass replaces its status.
    async fn report_lock(&mut self, watch: &Watch) -> Result<(), DatabaseError> {
        let locked_for = self.locked_since.entry(watch.watch_id).or_insert_with(Instant::now).elapsed();
        let mut status = watch.status.clone();
        let shown = watch.path.display().to_string();
        let reason = "another process keeps it locked, so new and moved repositories are not found; see lslocks";
        if locked_for < LOCKED_MAX || status.skipped.insert(shown, reason.into()).is_some() {
            return Ok(());
        }
        watches::save_status(&self.context.database, watch, &status, &[]).await
    }
}
