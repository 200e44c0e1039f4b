//! Updates the directory of a mirror from its upstream, under the repository's exclusive lock.

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gix::hash::Kind;
use uuid::Uuid;

use super::plan::{Plan, Prune};
use crate::capture::directory;
use crate::capture::refs::{RefState, Refs};
use crate::git::command::Git;
use crate::git::lock::{self, Locked};
use crate::git::remote::{self, Listing, RefValues, Upstream};
use crate::git::{head, stale};
use crate::model::remote::PollError;

const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);
const DOWNLOAD_RETRIES: usize = 2;

/// The numbers of refs that a poll changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Synced {
    pub(crate) updated: usize,
    pub(crate) deleted: usize,
    /// Refs that are missing upstream, but kept until an operator confirms.
    pub(crate) withheld: usize,
}

/// A locked mirror. The lock excludes other fetches, maintenance, backups, renames and deletion.
pub(super) struct Mirror {
    path: PathBuf,
    pub(super) hash: Kind,
    lock: OwnedFd,
}

impl Mirror {
    /// Locks a mirror, verifies its identity, and removes the files that a killed fetch left.
    pub(super) async fn lock(path: &Path, id: Uuid) -> Result<Self, PollError> {
        let Locked::Held(lock) = lock::exclusive(path, LOCK_WAIT_MAX).await.map_err(PollError::local)? else {
            return Err(PollError::unreachable("the mirror is in use by another fetch, a backup or maintenance"));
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
        mut listing: Listing,
        prune: Prune,
    ) -> Result<Synced, PollError> {
        if let Some(other) = listing.refs.values().find(|id| id.kind() != self.hash) {
            let (theirs, ours) = (other.kind(), self.hash);
            return Err(PollError::rejected(format!(
                "the remote uses {theirs} and the mirror {ours}; delete the mirror and follow the remote again"
            )));
        }
        let current = read_refs(&self.path, self.hash).await?;
        let mut plan = Plan::new(&current, &listing.refs, prune);
        let mut retries = 0;
        while let Err(error) = upstream.download(&self.path, &plan.updates).await {
            // A server may refuse a commit whose ref has moved since the listing.
            listing = upstream.list().await?;
            let newer = Plan::new(&current, &listing.refs, prune);
            if newer == plan || retries == DOWNLOAD_RETRIES {
                return Err(error);
            }
            (plan, retries) = (newer, retries + 1);
        }
        // HEAD comes first, because a scan may capture the refs at any moment and events name the default branch.
        if let Some(target) = listing.head {
            in_directory(&self.path, move |path| head::follow(path, &target)).await?;
        }
        // Git cannot replace `a` with `a/b` in one transaction.
        for refs in [&plan.deletions, &plan.updates] {
            remote::update_refs(git, &self.path, refs, &self.lock).await.map_err(PollError::local)?;
        }
        Ok(Synced { updated: plan.updates.len(), deleted: plan.deletions.len(), withheld: plan.withheld })
    }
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
    crate::blocking::run(move || work(&path)).await.map_err(PollError::local)?.map_err(PollError::local)
}
