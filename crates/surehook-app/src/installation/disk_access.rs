//! An [`App`]'s optional access to the repositories on disk.

use std::path::PathBuf;

use surehook_capture::repository::backup::coverage::storages_elsewhere;
use surehook_capture::repository::hosted::{STORAGE_DIRECTORY, Storage};

use crate::{App, AppError, installation};

const STORAGES_NAMED_MAX: usize = 3;

#[derive(Clone)]
pub(crate) enum StorageAccess {
    /// Opened on demand, because opening creates and registers a storage.
    DataDirectory(PathBuf),
    Open(Box<Storage>),
}

impl App {
    /// Gives a command access to a data directory. Only the use cases that need it touch it.
    pub fn with_data_directory(self, data: PathBuf) -> Self {
        Self { storage: Some(StorageAccess::DataDirectory(data)), ..self }
    }

    /// Shares the storage that a server has opened.
    pub fn with_storage(self, storage: Storage) -> Self {
        Self { storage: Some(StorageAccess::Open(Box::new(storage))), ..self }
    }

    fn is_standby(&self) -> bool {
        self.lease.as_ref().is_some_and(|lease| !lease.is_active())
    }

    /// The storage that this process serves. A standby serves none.
    pub(crate) fn served_storage_id(&self) -> Option<uuid::Uuid> {
        let Some(StorageAccess::Open(storage)) = &self.storage else { return None };
        (!self.is_standby()).then_some(storage.storage_id)
    }

    pub(crate) async fn open_storage(&self) -> Result<Storage, AppError> {
        // A standby's directory may be a copy, where a change would be lost.
        if let Some(lease) = &self.lease
            && !lease.is_held(&self.database).await?
        {
            return Err(AppError::unavailable("This server is a standby and does not change repository files.")
                .hint("Send the request to the active server, whose /readyz/git responds with 200."));
        }
        installation::require_resumed(&self.database).await?;
        match self.storage_access()? {
            StorageAccess::Open(storage) => Ok(Storage::clone(storage)),
            StorageAccess::DataDirectory(data) => {
                self.require_registered_storage().await?;
                installation::require_own_database(&self.database, data).await?;
                Ok(Storage::open(data, &self.database).await?)
            }
        }
    }

    /// The storage's path, which need not exist.
    pub(crate) fn storage_root(&self) -> Result<PathBuf, AppError> {
        Ok(match self.storage_access()? {
            StorageAccess::Open(storage) => storage.root.clone(),
            StorageAccess::DataDirectory(data) => data.join(STORAGE_DIRECTORY),
        })
    }

    /// Fails if the database has storages and this is none of them. Only `serve` may add another: no server would host
    /// a repository that a command created there.
    pub(crate) async fn require_registered_storage(&self) -> Result<(), AppError> {
        let root = self.storage_root()?;
        let others = storages_elsewhere(&self.database, &root).await?;
        if others.is_empty() {
            return Ok(());
        }
        let named = others.iter().take(STORAGES_NAMED_MAX);
        let named: Vec<String> =
            named.map(|other| format!("{} on {}", String::from_utf8_lossy(&other.root), other.node)).collect();
        let message = format!("This database's storage is not in {}. It is in {}.", root.display(), named.join(", "));
        Err(AppError::unavailable(message).hint(
            "Run this on the server with its --data, and check that the volume is mounted. To add a data directory, \
             start a server with it first. If that storage is lost, see: surehook storage forget --help",
        ))
    }

    fn storage_access(&self) -> Result<&StorageAccess, AppError> {
        self.storage.as_ref().ok_or_else(|| {
            AppError::unavailable("This process only delivers webhooks and has no access to repository files.")
                .hint("Send the request to the server that hosts the repositories.")
        })
    }
}
