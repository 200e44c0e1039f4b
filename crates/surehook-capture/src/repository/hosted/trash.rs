//! Keeps deleted repositories for [`TRASH_DAYS`] days, and restores or purges them.

use std::path::PathBuf;

use surehook_git::hosted::HostedError;
use surehook_git::name::RepoName;
use surehook_store::repositories::lifecycle::{self, Deleted};
use surehook_store::repositories::{self, Repository, RepositoryState};
use uuid::Uuid;

use super::moves::move_directory;
use super::{HostingError, LifecycleError, Storage};

/// How long a deleted repository can be restored.
pub const TRASH_DAYS: i32 = 7;
const TRASH_DIRECTORY: &str = ".trash";

impl Storage {
    /// Restores a deleted repository under `name`, with its id, cursors and endpoints.
    pub async fn undelete(&self, deleted: &Deleted, name: &RepoName) -> Result<(), LifecycleError> {
        if !self.is_mirror(deleted.repository_id).await? {
            self.require_local(deleted.storage_id, &deleted.name)?;
        }
        let _layout = self.lock_layout().await?;
        let repository = repositories::find_by_id(&self.database, deleted.repository_id)
            .await?
            .filter(|row| row.state == RepositoryState::Deleted)
            .ok_or_else(|| LifecycleError::Changed(deleted.name.clone()))?;
        self.relocate(&repository, name).await
    }

    /// Erases the files of a deleted repository. Its row and events stay.
    pub async fn purge(&self, deleted: &Deleted) -> Result<(), LifecycleError> {
        self.require_local(deleted.storage_id, &deleted.name)?;
        let _working = self.working().await?;
        self.recover_moves().await?;
        let mut session = self.database.session().await?;
        // The row lock excludes a concurrent undelete until the directory has left the trash.
        let transaction = session.transaction().await?;
        if !lifecycle::mark_purged(&transaction, deleted).await? {
            return Err(LifecycleError::Changed(deleted.name.clone()));
        }
        let gone = self.hosted.withdraw_from(&self.trash_path(deleted.repository_id), deleted.repository_id)?;
        transaction.commit().await?;
        drop(session);
        Ok(self.hosted.erase(&gone).await?)
    }

    pub(super) async fn purge_expired(&self) -> Result<(), HostingError> {
        let all = lifecycle::list_deleted(&self.database).await?;
        for deleted in all.iter().filter(|deleted| deleted.is_expired && deleted.storage_id == self.storage_id) {
            let repository = &deleted.name;
            match self.purge(deleted).await {
                Ok(()) => tracing::info!(repository, "purged a deleted repository"),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(repository, error, "cannot purge a deleted repository");
                }
            }
        }
        Ok(())
    }

    /// Moves a repository in the state `deleting` to the trash, if it has a directory. May be repeated.
    pub(super) async fn move_to_trash(&self, repository: &Repository) -> Result<(), HostingError> {
        let id = repository.repository_id;
        let path = repository.git_dir(&self.root);
        let trashed = self.trash_path(id);
        let is_mirror = self.is_mirror(id).await?;
        if self.holds(&path, id).await? {
            move_directory(&path, &trashed)?;
        } else if path.exists() && !trashed.exists() && !is_mirror {
            return Err(HostedError::Foreign { path, expected: id }.into());
        }
        if trashed.exists() || is_mirror {
            lifecycle::schedule_purge(&self.database, id, TRASH_DAYS).await?;
        }
        Ok(())
    }

    pub(super) fn trash_path(&self, id: Uuid) -> PathBuf {
        self.root.join(TRASH_DIRECTORY).join(format!("{id}.git"))
    }
}
