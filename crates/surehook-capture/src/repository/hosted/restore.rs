//! Gives a repository whose files are lost a new directory. It keeps its id, cursors, endpoints and token grants.

use std::io;
use std::path::{Path, PathBuf};

use surehook_core::model::repositories::cursor::HighWater;
use surehook_git::hosted::{HostedError, NewRepository, failed};
use surehook_git::owner::hand_over;
use surehook_store::installation::storages;
use surehook_store::repositories::{self, Repository, RepositoryState, cursors, lifecycle};
use uuid::Uuid;

use super::moves::move_directory;
use super::{HostingError, LifecycleError, Storage};
use crate::capture::capturer::Capturer;
use crate::capture::{copies, directory};
use crate::repository::backup::copy_repository;

/// Holds directories that were in the way. They may be the last copy of something, so they are never erased.
const DISPLACED_DIRECTORY: &str = ".displaced";

impl Storage {
    /// Replaces a lost hosted repository with a copy of `backup`, or with an empty one. Can be repeated after an error.
    pub async fn restore(&self, lost: &Repository, backup: Option<&Path>) -> Result<(), LifecycleError> {
        let _working = self.working().await?;
        let _layout = self.lock_layout().await?;
        let id = lost.repository_id;
        let name = lost.name.clone();
        if lost.storage_id == self.storage_id && directory::open(&lost.git_dir(&self.root), id).is_ok() {
            return Err(LifecycleError::Intact(name));
        }
        let staged = self.stage(lost).await?;
        let restored = self.fill_and_replace(lost, backup, &staged).await;
        // If this fails, the next start discards it.
        let _ = self.hosted.discard(staged).await;
        restored?;
        let captured = Capturer::of_command(&self.database, &self.root).capture(id).await;
        if let Err(error) = captured {
            tracing::warn!(repository = name, %error, "cannot capture the restored repository; the scan will retry");
        }
        Ok(())
    }

    async fn fill_and_replace(
        &self,
        lost: &Repository,
        backup: Option<&Path>,
        staged: &NewRepository,
    ) -> Result<(), LifecycleError> {
        let id = lost.repository_id;
        let path = staged.path();
        if let Some(backup) = backup {
            std::fs::remove_dir_all(path).map_err(failed("removing", path))?;
            copy_repository(backup, path).await.map_err(failed("copying", backup))?;
        }
        let rows = cursors::read_refs(&self.database.session().await?, id).await?;
        let known: copies::Cursors = rows.into_iter().map(|(name, row)| (name, row.cursor)).collect();
        let committed = HighWater { sequence: lost.last_sequence, epoch: lost.sequence_epoch };
        let git_dir = path.to_owned();
        let kind = lost.hash_kind();
        let read = known.clone();
        let positions = surehook_core::blocking::run(move || {
            let positions = copies::prepare_replacement(&git_dir, kind, &read, committed)?;
            hand_over(&git_dir).map(|()| positions)
        });
        let positions = positions.await.flatten().map_err(failed("preparing", path))?;
        let moved = Vec::from_iter(positions.iter().map(|(name, at)| (name.as_slice(), known[name].seq, *at)));
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        let is_unchanged = |row: Repository| {
            row.state.is_followed()
                && (row.storage_id, &row.path, row.last_sequence) == (lost.storage_id, &lost.path, lost.last_sequence)
        };
        if !lifecycle::lock(&transaction, id).await?.is_some_and(is_unchanged) {
            return Err(LifecycleError::Changed(lost.name.clone()));
        }
        // No scan may compare the new directory with the old positions, or an old directory with the new ones.
        let target = lost.git_dir(&self.root);
        self.displace(&target)?;
        cursors::move_positions(&transaction, id, &moved).await?;
        storages::assign(&transaction, id, self.storage_id).await?;
        transaction.commit().await?;
        Ok(self.replace(staged, &target)?)
    }

    /// Creates an empty directory for an existing repository, under a temporary name.
    pub(in crate::repository) async fn stage(&self, repository: &Repository) -> Result<NewRepository, HostedError> {
        self.hosted.create_as(Uuid::new_v4(), repository.repository_id, repository.hash_kind()).await
    }

    /// Moves `staged` to `path`, and whatever is there out of the way.
    pub(in crate::repository) fn replace(&self, staged: &NewRepository, path: &Path) -> Result<(), HostedError> {
        self.displace(path)?;
        move_directory(staged.path(), path)
    }

    /// Frees `path` if it holds a repository that has since been deleted, or moved to another storage.
    pub(super) async fn displace_leftover(&self, path: &Path) -> Result<(), HostingError> {
        if path.is_dir()
            && let Ok(Some(id)) = self.hosted.read_id(path).await
            && let Some(row) = repositories::find_by_id(&self.database, id).await?
            && (row.state == RepositoryState::Deleted || row.storage_id != self.storage_id)
        {
            self.displace(path)?;
        }
        Ok(())
    }

    fn displace(&self, path: &Path) -> Result<(), HostedError> {
        if path.symlink_metadata().is_ok() {
            let to = self.root.join(DISPLACED_DIRECTORY).join(format!("{}.git", Uuid::new_v4()));
            move_directory(path, &to)?;
            tracing::warn!(from = %path.display(), to = %to.display(), "moved a damaged or outdated directory aside");
        }
        Ok(())
    }
}

/// Finds a repository in the copy of a storage, where it may have an earlier name. Blocking.
pub fn find_copy(root: &Path, repository: &Repository) -> io::Result<Option<PathBuf>> {
    let is_copy = |path: &Path| directory::open(path, repository.repository_id).is_ok();
    if is_copy(&repository.git_dir(root)) {
        return Ok(Some(repository.git_dir(root)));
    }
    let mut groups = vec![root.to_owned()];
    while let Some(group) = groups.pop() {
        for entry in group.read_dir()? {
            let entry = entry?;
            let path = entry.path();
            if path.extension().is_none_or(|extension| extension != "git") {
                groups.extend(entry.file_type()?.is_dir().then_some(path));
            } else if is_copy(&path) {
                return Ok(Some(path));
            }
        }
    }
    Ok(None)
}
