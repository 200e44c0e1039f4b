//! Reads and sets the default branch of a registered repository.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use surehook_git::{backend, head};
use surehook_store::repositories::{Origin, Repository, lookup};

use super::{LifecycleError, Storage};
use crate::capture::directory;

/// Returns the default branch, if the repository is in one of these storages and readable from this machine.
pub fn default_branch(storages: &[lookup::Storage], repository: &Repository) -> Option<String> {
    let storage = storages.iter().find(|storage| storage.storage_id == repository.storage_id)?;
    let path = repository.git_dir(Path::new(OsStr::from_bytes(&storage.root)));
    directory::open(&path, repository.repository_id).ok()?;
    Some(String::from_utf8_lossy(&directory::default_branch(&path)?).into_owned())
}

impl Storage {
    /// Points `HEAD` at `branch`.
    pub async fn set_default_branch(&self, repository: &Repository, branch: &str) -> Result<(), LifecycleError> {
        self.require_local(repository.storage_id, &repository.name)?;
        let path = repository.git_dir(&self.root);
        if !self.holds(&path, repository.repository_id).await? {
            return Err(LifecycleError::FilesMissing(repository.name.clone()));
        }
        let origin = match repository.origin {
            Origin::Hosted => backend::Origin::Hosted,
            Origin::Imported => backend::Origin::Imported,
        };
        Ok(head::set(&path, origin, branch)?)
    }
}
