//! Updates the directory of a mirror from its upstream, under the repository's exclusive lock.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gix::hash::Kind;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::PollError;
use surehook_git::command::{Git, GitError};
use surehook_git::lock::{self, Locked};
use surehook_git::remote::{self, Listing, RefValues, Upstream};
use surehook_git::{head, stale};
use uuid::Uuid;

use super::plan::{self, Plan, Prune, SetAside};
use crate::capture::directory;
use crate::capture::refs::{RefState, Refs};

const LOCK_WAIT_MAX: Duration = Duration::from_secs(15);
const DOWNLOAD_RETRIES: usize = 2;
/// Errors of the disk, for which no ref is to blame.
const DISK_ERRORS: [Cause; 5] =
    [Cause::NoSpace, Cause::ReadOnly, Cause::PermissionDenied, Cause::InputOutput, Cause::Locked];
const REASON_CHARS_MAX: usize = 100;

/// The numbers of refs that a poll changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Synced {
    pub updated: usize,
    pub deleted: usize,
    /// Refs that are missing upstream, but kept until an operator confirms.
    pub(crate) withheld: usize,
    /// Describes the refs that cannot be stored.
    pub set_aside: Option<String>,
    /// How long some updates still wait for the forge's webhook.
    pub(crate) report_wait: Option<Duration>,
}

/// A locked mirror. The lock excludes other fetches, maintenance, backups, renames and deletion.
pub(super) struct Mirror {
    pub(super) path: PathBuf,
    pub(super) hash: Kind,
    lock: OwnedFd,
}

impl Mirror {
    /// Locks a mirror, verifies its identity, and removes the files that a killed fetch left.
    pub(super) async fn lock(path: &Path, id: Uuid) -> Result<Self, PollError> {
        let Locked::Held(lock) = lock::exclusive(path, LOCK_WAIT_MAX).await.map_err(PollError::local)? else {
            return Err(PollError::mirror_locked());
        };
        in_directory(path, move |path| {
            let hash = directory::open(path, id).map_err(io::Error::other)?.object_hash();
            stale::clean_alone(path, &lock)?;
            stale::clean_temporary(path, &lock)?;
            Ok(Self { path: path.to_owned(), hash, lock })
        })
        .await
    }

    /// Applies `listing`, or a newer one. No ref changes until all objects have arrived.
    pub(super) async fn sync(
        &self,
        git: &Git,
        upstream: &Upstream<'_>,
        listing: &RefValues,
        prune: Prune,
    ) -> Result<Synced, PollError> {
        let Listing { refs, head } = self.download(upstream, listing.clone(), prune).await?;
        self.apply(git, &Plan::new(&self.refs().await?, &refs, prune), head).await
    }

    /// Downloads the objects of `listing`, or of a newer one, and returns that.
    pub(super) async fn download(
        &self,
        upstream: &Upstream<'_>,
        mut listing: RefValues,
        prune: Prune,
    ) -> Result<Listing, PollError> {
        if let Some(other) = listing.values().find(|id| id.kind() != self.hash) {
            let theirs = other.kind();
            let ours = self.hash;
            return Err(PollError::rejected(format!(
                "the remote uses {theirs} and the mirror {ours}; delete the mirror and follow the remote again"
            )));
        }
        let current = self.refs().await?;
        let mut plan = Plan::new(&current, &listing, prune);
        let mut retries = 0;
        while let Err(error) = upstream.download(&self.path, &plan.updates).await {
            if error.is_rate_limited {
                return Err(error);
            }
            // A server may refuse a commit whose ref has moved since the listing.
            listing = upstream.list_refs().await?;
            let newer = Plan::new(&current, &listing, prune);
            if newer == plan || retries == DOWNLOAD_RETRIES {
                return Err(error);
            }
            plan = newer;
            retries += 1;
        }
        Ok(Listing { refs: listing, head: upstream.head(&self.path).await? })
    }

    pub(super) async fn refs(&self) -> Result<RefValues, PollError> {
        read_refs(&self.path, self.hash).await
    }

    pub(super) async fn set_head(&self, default_branch: Option<Vec<u8>>) -> Result<(), PollError> {
        let Some(target) = default_branch else { return Ok(()) };
        in_directory(&self.path, move |path| head::follow(path, &target)).await.map(drop)
    }

    /// Applies a plan whose objects have been downloaded.
    pub(super) async fn apply(
        &self,
        git: &Git,
        plan: &Plan,
        default_branch: Option<Vec<u8>>,
    ) -> Result<Synced, PollError> {
        // HEAD comes first, because a scan may capture the refs at any moment and events name the default branch.
        self.set_head(default_branch).await?;
        // Git cannot replace `a` with `a/b` in one transaction.
        remote::update_refs(git, &self.path, &plan.deletions, &self.lock).await.map_err(git_failed)?;
        let rejected = self.update(git, plan.updates.clone()).await.map_err(git_failed)?;
        let updated = plan.updates.len() - rejected.len();
        let deleted = plan.deletions.len();
        let mut set_aside = plan.set_aside.clone();
        set_aside.extend(rejected);
        Ok(Synced {
            updated,
            deleted,
            withheld: plan.withheld,
            set_aside: plan::describe(&set_aside),
            report_wait: None,
        })
    }

    /// Sets refs in one transaction. If Git rejects it, halves it until the refs at fault are found, and returns those.
    async fn update(&self, git: &Git, refs: RefValues) -> Result<SetAside, GitError> {
        let mut batches = vec![refs];
        let mut rejected = SetAside::new();
        while let Some(mut batch) = batches.pop() {
            let stderr = match remote::update_refs(git, &self.path, &batch, &self.lock).await {
                Ok(()) => continue,
                Err(error) if DISK_ERRORS.contains(&error.cause()) => return Err(error),
                Err(GitError::Failed { stderr, status, .. }) if status.code().is_some() => stderr,
                Err(error) => return Err(error),
            };
            let Some(middle) = batch.keys().nth(batch.len() / 2).cloned() else { continue };
            if batch.len() == 1 {
                let reason = stderr.trim().rsplit(": ").next().unwrap_or_default();
                rejected.insert(middle, reason.chars().filter(|c| !c.is_control()).take(REASON_CHARS_MAX).collect());
            } else {
                batches.extend([batch.split_off(&middle), batch]);
            }
        }
        Ok(rejected)
    }
}

fn git_failed(error: GitError) -> PollError {
    let cause = error.cause();
    PollError::local(error).because(cause)
}

/// Reads the branches and tags of a mirror without starting a process.
pub(super) async fn read_refs(path: &Path, hash: Kind) -> Result<RefValues, PollError> {
    in_directory(path, move |path| {
        let refs = Refs::read(path, hash);
        if let Some(reason) = refs.doubts().next() {
            return Err(io::Error::other(reason));
        }
        let value = |name: &[u8]| match refs.state(name) {
            RefState::Value(id) => Some(Ok((name.to_vec(), id))),
            RefState::Unknown(reason) => Some(Err(io::Error::other(reason))),
            RefState::Absent | RefState::Symbolic => None,
        };
        refs.names().filter(|name| remote::is_mirrored(name)).filter_map(value).collect()
    })
    .await
}

/// Runs file operations on the blocking thread pool.
pub(super) async fn in_directory<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, PollError> {
    let path = path.to_owned();
    surehook_core::blocking::run(move || work(&path)).await.map_err(PollError::local)?.map_err(PollError::local)
}
