//! Captures a repository as soon as Git changes one of its refs. The periodic scan finds anything that this misses.
//!
//! It watches the ref directories instead of relying on hooks. Git runs no hook for the new name of a renamed branch,
//! and a forge in a container can reach neither surehook's executable nor its socket.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::convert::Infallible;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::inotify::{Event, ReadFlags};
use surehook_capture::capture::capturer::Capturer;
use surehook_git::scope::RefScope;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec, resume_panic};
use surehook_store::repositories::watches::Member;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use uuid::Uuid;

use super::inotify::Notifier;
use crate::server::context::StorageContext;
use crate::server::disks::{Disks, POLL_EVERY};

const CAPTURES_MAX: usize = 4;
/// A capture waits for a pause of this length, so that it sees all refs of a push.
const QUIET: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The repositories to monitor.
pub(super) type Targets = HashMap<Uuid, (Member, RefScope)>;
/// The result of the latest discovery pass. It outlives a restart of either task.
pub(in crate::server) type SharedTargets = watch::Sender<Arc<Targets>>;

/// The times of a repository's uncaptured changes.
struct Pending {
    first: Instant,
    last: Instant,
}

impl Pending {
    fn due(&self) -> Instant {
        (self.last + QUIET).min(self.first + DELAY_MAX)
    }
}

/// Starts the captures that are due in each iteration. They are safe to cancel.
pub(in crate::server) struct RefMonitor {
    capturer: Arc<Capturer>,
    disks: Disks,
    notifier: Arc<Notifier>,
    updates: watch::Receiver<Arc<Targets>>,
    targets: Arc<Targets>,
    pending: HashMap<Uuid, Pending>,
    /// The pending repositories by due time. At startup, that is all of them.
    queue: BTreeSet<(Instant, Uuid)>,
    running: HashSet<Uuid>,
    captures: JoinSet<Uuid>,
}

impl PeriodicTask for RefMonitor {
    /// A failed capture is logged, and left to the scan.
    type Error = Infallible;

    fn spec(&self) -> TaskSpec {
        // Only events give this task work.
        TaskSpec { loop_name: "discovery", ..TaskSpec::new("ref_monitor", Duration::MAX, "cannot monitor refs") }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, Infallible> {
        let now = Instant::now();
        while let Some((due, id)) = self.next_due() {
            if due > now {
                return Ok(NextRun::After(due - now));
            }
            self.start(id);
        }
        // No event shows that a disk hangs, or responds again.
        Ok(if self.queue.is_empty() { NextRun::AfterInterval } else { NextRun::After(POLL_EVERY) })
    }

    async fn wake_up(&mut self) {
        tokio::select! {
            Ok(()) = self.updates.changed() => {
                let targets = Arc::clone(&self.updates.borrow_and_update());
                self.replace_targets(targets);
            }
            changed = self.notifier.changed() => changed.into_iter().for_each(|id| self.schedule(id)),
            Some(joined) = self.captures.join_next() => {
                if let Some(id) = resume_panic(joined) {
                    self.running.remove(&id);
                }
            }
        }
    }

    async fn finish(&mut self) {
        self.captures.shutdown().await;
    }
}

impl RefMonitor {
    pub(in crate::server) fn new(context: &StorageContext, found: &SharedTargets) -> Self {
        let mut updates = found.subscribe();
        // Discovery may have finished its pass already.
        updates.mark_changed();
        Self {
            capturer: Arc::clone(&context.capturer),
            disks: context.disks.clone(),
            notifier: Arc::new(Notifier::new(is_ref_update)),
            updates,
            targets: Arc::default(),
            pending: HashMap::new(),
            queue: BTreeSet::new(),
            running: HashSet::new(),
            captures: JoinSet::new(),
        }
    }

    /// A repository that is new, has moved or has returned may have changed unobserved.
    fn replace_targets(&mut self, targets: Arc<Targets>) {
        for (id, target) in targets.iter() {
            if self.targets.get(id) != Some(target) {
                self.schedule(*id);
            }
        }
        self.notifier.retain(|id| targets.contains_key(id));
        self.targets = targets;
    }

    fn schedule(&mut self, id: Uuid) {
        let now = Instant::now();
        let pending = self.pending.entry(id).or_insert(Pending { first: now, last: now });
        self.queue.remove(&(pending.due(), id));
        pending.last = now;
        self.queue.insert((pending.due(), id));
    }

    /// A capture on a hung disk takes no slot, and no other starts there.
    fn next_due(&self) -> Option<(Instant, Uuid)> {
        let is_hung = |id: &Uuid| self.targets.get(id).is_some_and(|(member, _)| self.disks.is_hung(&member.path));
        if self.running.iter().filter(|id| !is_hung(id)).count() >= CAPTURES_MAX {
            return None;
        }
        self.queue.iter().find(|(_, id)| !self.running.contains(id) && !is_hung(id)).copied()
    }

    fn start(&mut self, repository_id: Uuid) {
        if let Some(pending) = self.pending.remove(&repository_id) {
            self.queue.remove(&(pending.due(), repository_id));
        }
        let Some((Member { path, .. }, scope)) = self.targets.get(&repository_id).cloned() else { return };
        let capturer = Arc::clone(&self.capturer);
        let notifier = Arc::clone(&self.notifier);
        self.running.insert(repository_id);
        self.captures.spawn(async move {
            // New directories are watched first, so that no update falls between this capture and the next event.
            let watch = move || watch_refs(&notifier, &path, Path::new("refs/"), scope, repository_id);
            let wait = capturer.waits().begin(repository_id);
            let _ = surehook_core::blocking::run(watch).await;
            drop(wait);
            if let Err(error) = capturer.capture_push(repository_id).await {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(%repository_id, error, "cannot capture the repository");
            }
            repository_id
        });
    }
}

/// Git ends every ref update by renaming or deleting a lock file. Other deletions are ignored, because they usually
/// mean that the repository is being removed.
fn is_ref_update(event: &Event<'_>) -> bool {
    let is_lock = event.file_name().is_some_and(|name| name.to_bytes().ends_with(b".lock"));
    (is_lock && event.events().intersects(ReadFlags::MOVED_FROM | ReadFlags::DELETE))
        || event.events().contains(ReadFlags::CREATE | ReadFlags::ISDIR)
        || event.events().contains(ReadFlags::UNMOUNT)
}

/// Watches the directory of the refs that start with `prefix`, and its subdirectories within `scope`.
fn watch_refs(notifier: &Notifier, git_dir: &Path, prefix: &Path, scope: RefScope, repository_id: Uuid) {
    let directory = git_dir.join(prefix);
    notifier.add(&directory, repository_id);
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        let prefix = prefix.join(entry.file_name()).join("");
        if scope.includes(prefix.as_os_str().as_bytes()) {
            watch_refs(notifier, git_dir, &prefix, scope, repository_id);
        }
    }
}
