//! Captures a repository as soon as Git changes one of its refs. The periodic scan finds anything that this misses.
//!
//! It watches the ref directories instead of relying on hooks. Git runs no hook for the new name of a renamed branch,
//! and a forge in a container can reach neither surehook's executable nor its socket.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::inotify::{Event, ReadFlags};
use surehook_capture::capture::capturer::Capturer;
use surehook_git::scope::RefScope;
use surehook_store::watches::Member;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use uuid::Uuid;

use super::inotify::Notifier;

const CAPTURES_MAX: usize = 4;
/// A capture waits for a pause of this length, so that it sees all refs of a push.
const QUIET: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_millis(500);

/// The repositories to monitor.
pub(super) type Targets = HashMap<Uuid, (Member, RefScope)>;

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

pub(super) struct RefMonitor {
    capturer: Arc<Capturer>,
    notifier: Arc<Notifier>,
    targets: Targets,
    pending: HashMap<Uuid, Pending>,
    /// The pending repositories by due time. At startup, that is all of them.
    queue: BTreeSet<(Instant, Uuid)>,
    running: HashSet<Uuid>,
}

impl RefMonitor {
    pub(super) fn new(capturer: Arc<Capturer>) -> Self {
        let notifier = Arc::new(Notifier::new(is_ref_update));
        let (targets, pending, queue, running) = Default::default();
        Self { capturer, notifier, targets, pending, queue, running }
    }

    /// Runs until it is dropped, or until a capture panics.
    pub(super) async fn run(mut self, mut updates: mpsc::Receiver<Targets>) {
        let mut captures = JoinSet::new();
        loop {
            let next = self.next_due();
            let due = async move {
                let (time, id) = next?;
                sleep_until(time).await;
                Some(id)
            };
            tokio::select! {
                Some(targets) = updates.recv() => self.replace_targets(targets),
                changed = self.notifier.changed() => changed.into_iter().for_each(|id| self.schedule(id)),
                Some(id) = due => self.start(id, &mut captures),
                Some(finished) = captures.join_next() => {
                    let Ok(id) = finished else { return };
                    self.running.remove(&id);
                }
            }
        }
    }

    /// A repository that is new, has moved or has returned may have changed unobserved.
    fn replace_targets(&mut self, targets: Targets) {
        for (id, target) in &targets {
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

    fn next_due(&self) -> Option<(Instant, Uuid)> {
        if self.running.len() >= CAPTURES_MAX {
            return None;
        }
        self.queue.iter().find(|(_, id)| !self.running.contains(id)).copied()
    }

    fn start(&mut self, repository_id: Uuid, captures: &mut JoinSet<Uuid>) {
        if let Some(pending) = self.pending.remove(&repository_id) {
            self.queue.remove(&(pending.due(), repository_id));
        }
        let Some((Member { path, .. }, scope)) = self.targets.get(&repository_id).cloned() else { return };
        let capturer = Arc::clone(&self.capturer);
        let notifier = Arc::clone(&self.notifier);
        self.running.insert(repository_id);
        captures.spawn(async move {
            // New directories are watched first, so that no update falls between this capture and the next event.
            let watch = move || watch_refs(&notifier, &path, Path::new("refs/"), scope, repository_id);
            let _ = surehook_core::blocking::run(watch).await;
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
