//! The internal repository of the self-check. It exists on disk for one round, and in the database only in a
//! transaction that is rolled back.
//!
//! The transaction takes the locks and fires the triggers of the real tables. No other process sees its rows, so no
//! list or statistic needs a filter for them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_core::blocking;
use surehook_core::model::pushes::running::NotedPush;
use surehook_git::backend::ObjectFormat;
use surehook_git::command::Git;
use surehook_git::hosted::{self, HostedRepositories};
use surehook_git::stale;
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::installation::leases::Lease;
use surehook_store::installation::self_checks;
use surehook_store::pushes::running;
use surehook_store::repositories::cursors;
use uuid::Uuid;

use super::accept::{Accepted, RefUpdate, SELF_CHECK_GROUP, accept_push};
use super::prepare::{PrepareError, prepare};
use super::prepared::{FactsCache, PrepareRequest, PreparedUpdate};
use super::storage;
use crate::payload::facts::Limits;
use crate::payload::native::Push;

/// A repository that is older than this was left by a process that was killed.
const LEFTOVER_AGE: Duration = Duration::from_secs(3600);
/// Hooks in the machine's Git configuration could reject the push, or report it to somebody.
const NO_HOOKS: &[u8] = b"[core]\n\thooksPath = /dev/null\n";
const OBJECT_FORMAT: ObjectFormat = ObjectFormat::Sha1;
const DISK_PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// An empty hosted repository that no list contains.
pub struct CheckRepository {
    pub id: Uuid,
    pub path: PathBuf,
    storage_id: Uuid,
}

impl CheckRepository {
    /// Creates it, and replaces an earlier one with this id. Writes nothing unless `root` is the storage.
    pub async fn create(root: &Path, storage_id: Uuid, git: Git, id: Uuid) -> io::Result<Self> {
        let directory = root.join(SELF_CHECK_GROUP);
        let root = root.to_owned();
        blocking::run(move || storage::check(&root, storage_id)).await?.map_err(io::Error::other)?;
        let created = HostedRepositories::new(directory, git).create(id, OBJECT_FORMAT).await;
        let path = created.map_err(io::Error::other)?.path().to_owned();
        let config = path.join("config");
        blocking::run(move || File::options().append(true).open(config)?.write_all(NO_HOOKS)).await??;
        Ok(Self { id, path, storage_id })
    }

    /// Reads the ref update of a push and syncs it to disk, as a capture does.
    pub async fn read(&self) -> io::Result<PreparedUpdate> {
        let git_dir = self.path.clone();
        let repository_id = self.id;
        let read = move || {
            let request = PrepareRequest {
                git_dir: &git_dir,
                repository_id,
                object_format: &OBJECT_FORMAT.to_string(),
                cursors: &BTreeMap::new(),
                aside: &[],
                only: None,
                deletions: &BTreeSet::new(),
                confirmed: false,
            };
            prepare(&request, &Limits::default(), &FactsCache::default())
        };
        match blocking::run(read).await? {
            Ok(mut prepared) => prepared.steps.pop().ok_or_else(|| io::Error::other("the pushed ref is not on disk")),
            Err(PrepareError::Unavailable(reason) | PrepareError::Held(reason)) => Err(io::Error::other(reason)),
        }
    }

    /// Deletes its files, and those that killed processes have left.
    pub async fn remove(&self) -> io::Result<()> {
        let path = self.path.clone();
        blocking::run(move || {
            for (_, other) in hosted::list(hosted::parent(&path)).unwrap_or_default() {
                if stale::is_older(&other, LEFTOVER_AGE) {
                    // Another server may be deleting it too.
                    let _ = std::fs::remove_dir_all(other);
                }
            }
            std::fs::remove_dir_all(path)
        })
        .await?
    }

    /// Registers the repository and writes the push, its event and its cursor. The caller must roll back. If the server
    /// is active, the transaction must have entered the fence.
    pub async fn capture(
        &self,
        transaction: &Transaction<'_>,
        update: &PreparedUpdate,
        lease: &Lease,
    ) -> Result<(), DatabaseError> {
        let id = self.id;
        let transition = &update.step.transition;

        // What the server stores before a push.
        self_checks::insert_repository(transaction, id, &format!("{SELF_CHECK_GROUP}/{id}"), self.storage_id).await?;
        let updates = [(update.step.name.clone(), transition.after)].into();
        let noted = NotedPush { push_id: id, updates, ..NotedPush::default() };
        running::begin(transaction, id, &noted, lease.is_active().then_some(lease)).await?;

        // What a capture reads and checks.
        cursors::read_refs(transaction, id).await?;
        let was_active = lease.is_active();
        if !lease.covers(transaction, id).await? && was_active {
            return Err(DatabaseError::Unsuitable("the database does not confirm this server's lease".into()));
        }

        // What a capture commits.
        let push = Push {
            repository_id: id,
            default_branch: None,
            name: &update.step.name,
            before: transition.before,
            after: transition.after,
            reconstructed: false,
            facts: &update.facts,
            pusher: None,
            push_options: &[],
        };
        let updates = [RefUpdate { push, seq: update.seq, place: transition.place }];
        match accept_push(transaction, id, &updates, None, &Limits::default()).await? {
            Accepted::Written { .. } => Ok(()),
            Accepted::Raced | Accepted::Refused(_) => {
                Err(DatabaseError::Unsuitable("the database did not record the ref update".into()))
            }
        }
    }
}

/// Whether the storage's disk completes one small, durable write within five seconds. An error is a response too.
pub async fn probe_disk(root: &Path, storage_id: Uuid) -> bool {
    if blocking::stalled_paths().iter().any(|stalled| stalled == root) {
        return false;
    }
    let directory = root.to_owned();
    let write = move || -> io::Result<()> {
        storage::check(&directory, storage_id).map_err(io::Error::other)?;
        let mut file = tempfile::tempfile_in(&directory)?;
        file.write_all(SELF_CHECK_GROUP.as_bytes())?;
        file.sync_all()
    };
    matches!(tokio::time::timeout(DISK_PROBE_TIMEOUT, blocking::probe(root, write)).await, Ok(Ok(_)))
}
