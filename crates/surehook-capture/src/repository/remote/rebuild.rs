//! Replaces a mirror with a new clone, which also moves it to this storage, and erases mirrors that have moved away.
//!
//! The clone has no reflogs, so capture finds one update for each ref that differs from its cursor.
//! If a forge reports updates, the clone is first set back to the cursors, and then follows those reports.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use surehook_core::files::if_exists;
use surehook_core::model::forges::remote::PollError;
use surehook_git::command::Git;
use surehook_git::hosted::{GoneRepository, NewRepository};
use surehook_git::lock::{self, Locked};
use surehook_git::owner::hand_over;
use surehook_git::remote::{Listing, RefValues, Upstream};
use surehook_runtime::DatabaseError;
use surehook_store::forges::remotes::{self, Remote, polls};
use surehook_store::installation::storages;
use surehook_store::repositories::{Repository, RepositoryState, lifecycle};
use uuid::Uuid;

use super::condition::{Condition, Recorded};
use super::connection::FirstCursors;
use super::mirror::{Mirror, Synced, in_directory};
use super::objects;
use super::plan::{self, Plan, Prune};
use super::poll::{PollMode, Poller};
use super::replay::Replay;
use crate::capture::directory;
use crate::repository::hosted::{HostingError, Storage};

/// How often a clone catches up with events that another process records meanwhile.
const ROUNDS_MAX: usize = 3;

impl Poller {
    /// Clones the remote, and captures how it differs from the cursors. Nothing changes until the clone is complete.
    pub(super) async fn rebuild(
        &self,
        remote: &Remote,
        git: &Git,
        upstream: &Upstream<'_>,
        mode: PollMode,
    ) -> Result<Synced, PollError> {
        // A process that was frozen in an earlier copy here would continue to write to this path.
        if remote.repository.storage_id != self.storage.storage_id
            && is_in_use(&remote.repository.git_dir(&self.storage.root))
        {
            return Err(PollError::mirror_locked());
        }
        let _working = self.storage.working().await.map_err(PollError::local)?;
        let staged = self.storage.stage(&remote.repository).await.map_err(PollError::local)?;
        let rebuilt = self.fill_and_install(remote, git, upstream, mode, &staged).await;
        // If this fails, the next start discards it.
        let _ = self.storage.hosted.discard(staged).await;
        rebuilt
    }

    async fn fill_and_install(
        &self,
        remote: &Remote,
        git: &Git,
        upstream: &Upstream<'_>,
        mode: PollMode,
        staged: &NewRepository,
    ) -> Result<Synced, PollError> {
        let id = remote.repository.repository_id;
        let path = staged.path();
        let database = &self.storage.database;
        let mut mirror = Mirror::lock(path, id).await?;
        for _ in 0..ROUNDS_MAX {
            // Read before the listing, so that an unchanged sequence proves that no event is newer than the listing.
            let current = self.require_unchanged(remote).await?;
            let recorded = Recorded::read(database, &current.repository).await.map_err(PollError::local)?;
            let known = if current.first_fetch.is_some() { RefValues::new() } else { recorded.values() };
            let prune = mode.prune(&current);
            let listed = Plan::new(&known, &upstream.list_refs().await?, prune);
            // The first clones of an organization would use up its API allowance, and have just been listed.
            if current.is_cloned && (!listed.is_empty() || listed.withheld > 0) {
                self.require_same_repository(remote).await?;
            }
            let wanted = listed.apply(&known);
            let mut plan = Plan::new(&known, &wanted, prune);
            let mut set_aside = None;
            if listed.withheld == 0 {
                let download = Box::pin(mirror.sync(git, upstream, &wanted, Prune::Always));
                set_aside = self.within_room(&current, path, download).await?.set_aside;
                // The download may have used a newer listing.
                plan = Plan::new(&known, &mirror.refs().await?, prune);
            }
            let withheld = listed.withheld.max(plan.withheld);
            if withheld > 0 {
                polls::hold_deletions(database, id).await.map_err(PollError::local)?;
                return Ok(Synced { withheld, set_aside: current.set_aside, ..Synced::default() });
            }
            download_former_values(upstream, path, id, &known, &plan).await?;
            let destination = current.repository.git_dir(&self.storage.root);
            write_mark(path, recorded, destination.clone()).await?;
            let first = match &current.first_fetch {
                Some(first) => Some(self.first_cursors(&current, first, git, path).await?),
                None => None,
            };
            let cloned = mirror.refs().await?;
            let reporter = self.reporter(remote).await?.filter(|_| !cloned.is_empty());
            if reporter.is_some() {
                rewind(&mirror, git, id, first.as_ref().map_or(known, FirstCursors::values)).await?;
            }
            if !self.storage.install_mirror(&current, staged, first.as_ref()).await.map_err(PollError::local)? {
                continue;
            }
            if first.is_none() {
                tracing::info!(repository = remote.repository.name, "cloned the mirror again");
            }
            self.capture(id, mode).await?;
            let mut synced = Synced::default();
            if let Some(reporter) = reporter {
                mirror.path = destination;
                let replay = Replay { poller: self, remote: &current, reporter, mirror: &mirror, git, mode };
                (synced, _) = Box::pin(replay.run(upstream, Listing { refs: cloned, head: None })).await?;
            }
            let set_aside = plan::describe(&listed.set_aside).or(set_aside);
            return Ok(Synced { updated: plan.updates.len(), deleted: plan.deletions.len(), set_aside, ..synced });
        }
        Err(PollError::unreachable("another process kept changing the repository while it was cloned"))
    }
}

/// Gives the clone in `path` the high-water mark of the database, or that of the mirror in `old`.
async fn write_mark(path: &Path, recorded: Recorded, old: PathBuf) -> Result<(), PollError> {
    in_directory(path, move |path| {
        let mut mark = recorded.committed();
        if recorded.is_current(&old) {
            // A higher mark reveals a restored database.
            mark = directory::read_high_water(&old).unwrap_or(mark);
        }
        directory::write_high_water(path, mark)?;
        hand_over(&path.join(directory::HIGH_WATER_FILE))?;
        remove_reflogs_and_sync(path)
    })
    .await
}

/// Sets the refs of a clone to the values of their cursors, as far as it has those objects.
async fn rewind(mirror: &Mirror, git: &Git, id: Uuid, cursors: RefValues) -> Result<(), PollError> {
    let mut plan = Plan::new(&mirror.refs().await?, &cursors, Prune::Always);
    let missing = objects::missing(&mirror.path, id, plan.updates.values().copied().collect()).await?;
    plan.updates.retain(|_, value| !missing.contains(value));
    if plan.is_empty() {
        return Ok(());
    }
    mirror.apply(git, &plan, None).await?;
    in_directory(&mirror.path, remove_reflogs_and_sync).await
}

fn remove_reflogs_and_sync(path: &Path) -> std::io::Result<()> {
    if_exists(std::fs::remove_dir_all(path.join("logs")))?;
    Ok(rustix::fs::syncfs(std::fs::File::open(path)?)?)
}

fn is_in_use(mirror: &Path) -> bool {
    matches!(lock::exclusive_now(mirror), Ok(Locked::Busy))
}

/// Requests the commits that were overwritten or deleted upstream, which payloads are computed from. A server may refuse.
async fn download_former_values(
    upstream: &Upstream<'_>,
    path: &Path,
    id: Uuid,
    known: &RefValues,
    plan: &Plan,
) -> Result<(), PollError> {
    let changed = plan.updates.keys().chain(plan.deletions.keys());
    let former = changed.filter_map(|name| known.get(name).copied()).collect();
    objects::request(upstream, path, &objects::missing(path, id, former).await?).await;
    Ok(())
}

impl Storage {
    /// Makes `staged` the mirror, unless the repository has changed since it was read as `remote`.
    async fn install_mirror(
        &self,
        remote: &Remote,
        staged: &NewRepository,
        first: Option<&FirstCursors>,
    ) -> Result<bool, HostingError> {
        let expected = &remote.repository;
        let id = remote.repository.repository_id;
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        let identify = |row: &Repository| (row.storage_id, row.path.clone(), row.last_sequence, row.sequence_epoch);
        let locked = lifecycle::lock(&transaction, id).await?;
        if locked.as_ref().map(identify) != Some(identify(expected))
            || remotes::find(&transaction, id).await?.is_none_or(|now| now.first_fetch != remote.first_fetch)
        {
            return Ok(false);
        }
        if let Some(first) = first {
            first.save(&transaction, expected).await?;
        }
        let path = expected.git_dir(&self.root);
        let gone = self.withdraw_mirror(&path, id)?;
        self.replace(staged, &path)?;
        storages::assign(&transaction, id, self.storage_id).await?;
        transaction.commit().await?;
        drop(session);
        if let Some(gone) = gone {
            // If this fails, the next start erases it.
            let _ = self.hosted.erase(&gone).await;
        }
        Ok(true)
    }

    /// Erases the mirrors that another server has adopted, or that were deleted through one.
    pub(crate) async fn erase_foreign_mirrors(&self) -> Result<(), HostingError> {
        for (id, path) in storages::foreign_mirrors(&self.database, self.storage_id).await? {
            let path = self.root.join(OsStr::from_bytes(&path));
            if !path.exists() || is_in_use(&path) {
                continue;
            }
            let mut session = self.database.session().await?;
            let transaction = session.transaction().await?;
            let is_foreign =
                |row: Repository| row.storage_id != self.storage_id || row.state == RepositoryState::Deleted;
            let is_foreign = lifecycle::lock(&transaction, id).await?.is_some_and(is_foreign);
            let gone = if is_foreign { self.withdraw_mirror(&path, id)? } else { None };
            transaction.commit().await?;
            drop(session);
            if let Some(gone) = gone {
                self.hosted.erase(&gone).await?;
            }
        }
        Ok(())
    }

    /// Whether a repository is followed, which makes its files dispensable.
    pub(crate) async fn is_mirror(&self, id: Uuid) -> Result<bool, DatabaseError> {
        remotes::is_mirror(&self.database.session().await?, id).await
    }

    /// Whether this storage has the mirror, in a condition in which it can be captured.
    pub async fn has_usable_mirror(&self, repository: &Repository) -> Result<bool, DatabaseError> {
        let recorded = Recorded::read(&self.database, repository).await?;
        let path = repository.git_dir(&self.root);
        let condition = surehook_core::blocking::run(move || recorded.condition_of(&path)).await;
        Ok(repository.storage_id == self.storage_id && condition.is_ok_and(|found| found != Condition::Unusable))
    }

    fn withdraw_mirror(&self, path: &Path, id: Uuid) -> Result<Option<GoneRepository>, HostingError> {
        if directory::open(path, id).is_err() {
            return Ok(None);
        }
        // Under the repository's own id, startup would take it for an interrupted deletion.
        Ok(Some(self.hosted.withdraw_from(path, Uuid::new_v4())?))
    }
}
