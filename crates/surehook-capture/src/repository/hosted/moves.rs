//! Renames repositories, changing the row and the directory together.
//!
//! The directory moves while the row's transaction is open, after its destination is written to a journal file. The
//! commit decides: recovery moves each journaled directory to wherever its row says it belongs.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use surehook_git::directory_lock::DirectoryLock;
use surehook_git::hosted::{HostedError, create_directories, failed, list, move_to, parent, sync};
use surehook_git::name::RepoName;
use surehook_git::owner::hand_over;
use surehook_store::forges::remotes;
use surehook_store::repositories::lifecycle::{self, Location, Relocated};
use surehook_store::repositories::{Origin, Repository, RepositoryState};
use uuid::Uuid;

use super::{HostingError, LifecycleError, RunningPushes, Storage};

const JOURNAL_DIRECTORY: &str = ".moves";
const MOVE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Longer than a rename can wait for running pushes.
const FREEZE_WAIT_MAX: Duration = Duration::from_secs(300);

/// Keeps repositories below `root` from being renamed or undeleted until the result is dropped, so that a backup
/// finds each directory where its database dump expects it. `None`: `root` does not exist.
pub async fn freeze_layout(root: &Path) -> io::Result<Option<DirectoryLock>> {
    match DirectoryLock::shared(root, FREEZE_WAIT_MAX).await {
        Ok(None) => Err(io::Error::new(io::ErrorKind::ResourceBusy, "a repository is being renamed")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other,
    }
}

impl Storage {
    /// Renames a repository. Its id, endpoints and the token grants for its exact name stay with it.
    pub async fn rename(&self, repository: &Repository, name: &RepoName) -> Result<(), LifecycleError> {
        if !self.is_mirror(repository.repository_id).await? {
            self.require_local(repository.storage_id, &repository.name)?;
        }
        if !repository.state.is_followed() {
            return Err(LifecycleError::Changed(repository.name.clone()));
        }
        if repository.name == name.as_str() {
            return Ok(());
        }
        let _layout = self.lock_layout().await?;
        // Earlier pushes are captured under the old name, so they reach the endpoints of the old group.
        let _drained = self.drain(repository, RunningPushes::Await).await?;
        self.relocate(repository, name).await
    }

    /// Rolls back moves whose process was killed. Does nothing while a move or backup is running.
    pub(crate) async fn recover_moves(&self) -> Result<(), HostingError> {
        if self.check().is_err() || list(&self.root.join(JOURNAL_DIRECTORY))?.is_empty() {
            return Ok(());
        }
        match DirectoryLock::exclusive(&self.root, Duration::ZERO).await.map_err(failed("locking", &self.root))? {
            Some(_layout) => self.settle_journal().await,
            None => Ok(()),
        }
    }

    /// Excludes other moves and backups.
    pub(super) async fn lock_layout(&self) -> Result<DirectoryLock, LifecycleError> {
        self.check().map_err(HostingError::InDoubt)?;
        let directory_lock =
            DirectoryLock::exclusive(&self.root, MOVE_WAIT_MAX).await.map_err(failed("locking", &self.root))?;
        let directory_lock = directory_lock.ok_or(LifecycleError::LayoutBusy)?;
        self.settle_journal().await?;
        Ok(directory_lock)
    }

    /// Moves a live or deleted repository to `name`. The caller holds the layout lock.
    pub(super) async fn relocate(&self, repository: &Repository, name: &RepoName) -> Result<(), LifecycleError> {
        self.displace_leftover(&self.hosted.path(name)).await?;
        let moved = self.commit_move(repository, name).await;
        // After an error the commit may or may not have happened, exactly as after a crash.
        if let Err(error) = self.settle_journal().await {
            tracing::warn!(%error, "cannot settle the move journal; the server will retry");
        }
        moved
    }

    async fn commit_move(&self, expected: &Repository, name: &RepoName) -> Result<(), LifecycleError> {
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        let repository = lifecycle::lock(&transaction, expected.repository_id)
            .await?
            .filter(|row| row.name == expected.name && row.state.is_followed() == expected.state.is_followed())
            .ok_or_else(|| LifecycleError::Changed(expected.name.clone()))?;
        let relative = name.relative_path();
        let path = match repository.origin {
            Origin::Hosted => relative.as_os_str().as_bytes(),
            Origin::Imported => &repository.path,
        };
        let location = Location { name: name.as_str(), storage_id: self.storage_id, path };
        if let Relocated::Taken = lifecycle::relocate(&transaction, &repository, &location).await? {
            return Err(HostingError::NameTaken(name.clone()).into());
        }
        if repository.origin == Origin::Hosted {
            let from = self.directory_of(&repository);
            let to = self.root.join(&relative);
            let id = repository.repository_id;
            if self.holds(&from, id).await? {
                self.journal(id, &relative)?;
                move_directory(&from, &to)?;
            } else if remotes::is_mirror(&transaction, id).await? {
                remotes::polls::request(&transaction, id).await?;
            } else {
                return Err(LifecycleError::FilesMissing(repository.name));
            }
        }
        Ok(transaction.commit().await?)
    }

    fn journal(&self, id: Uuid, destination: &Path) -> Result<(), HostedError> {
        let directory = self.root.join(JOURNAL_DIRECTORY);
        let entry = directory.join(id.to_string());
        create_directories(&directory)?;
        fs::write(&entry, destination.as_os_str().as_bytes())
            .and_then(|()| hand_over(&entry))
            .map_err(failed("writing", &entry))?;
        sync(&entry)?;
        sync(&directory)
    }

    async fn settle_journal(&self) -> Result<(), HostingError> {
        for (id, entry) in list(&self.root.join(JOURNAL_DIRECTORY))? {
            let destination = self.root.join(OsStr::from_bytes(&fs::read(&entry).map_err(failed("reading", &entry))?));
            let mut session = self.database.session().await?;
            let transaction = session.transaction().await?;
            // The lock waits for a commit that a killed process had already sent.
            if let Some(repository) = lifecycle::lock(&transaction, id).await? {
                let expected = self.directory_of(&repository);
                if !expected.exists() && self.holds(&destination, id).await? {
                    move_directory(&destination, &expected)?;
                    tracing::warn!(repository = %repository.name, "rolled back an interrupted rename or undelete");
                }
            }
            transaction.commit().await?;
            fs::remove_file(&entry).map_err(failed("removing", &entry))?;
        }
        Ok(())
    }

    fn directory_of(&self, repository: &Repository) -> PathBuf {
        match repository.state {
            RepositoryState::Deleted => self.trash_path(repository.repository_id),
            _ => repository.git_dir(&self.root),
        }
    }

    /// Whether the repository with this id is at `path`.
    pub(super) async fn holds(&self, path: &Path, id: Uuid) -> Result<bool, HostedError> {
        Ok(path.is_dir() && self.hosted.read_id(path).await? == Some(id))
    }
}

/// Moves a repository without replacing anything, creating its group if needed.
pub(super) fn move_directory(from: &Path, to: &Path) -> Result<(), HostedError> {
    if fs::read_link(from).is_ok_and(|target| target.is_relative()) {
        make_link_absolute(from).map_err(failed("relinking", from))?;
    }
    create_directories(parent(to))?;
    move_to(from, to)
}

/// A repository may be a link to another volume, and a relative link would dangle at another depth.
fn make_link_absolute(link: &Path) -> io::Result<()> {
    let temporary = parent(link).join(format!(".{}", Uuid::new_v4()));
    std::os::unix::fs::symlink(link.canonicalize()?, &temporary)?;
    fs::rename(temporary, link)
}
