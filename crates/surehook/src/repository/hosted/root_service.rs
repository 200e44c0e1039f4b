//! Keeps an account's data directory usable when root runs `serve` in it, for example to debug the service.
//!
//! The server cannot switch to the account, because it may need root for other accounts' imported repositories.

use std::path::{Path, PathBuf};

use super::STORAGE_DIRECTORY;
use crate::git::owner::hand_over;
use crate::postgres::data_directory::account_of;

/// When dropped, gives the account the files that pushes and maintenance created as root.
pub(crate) struct RootService {
    storage_root: PathBuf,
}

impl RootService {
    /// Returns `None` unless this process is root and another account owns `data`.
    pub(crate) fn detect(data: &Path) -> Option<Self> {
        let account = account_of(data)?.name();
        let storage_root = data.join(STORAGE_DIRECTORY);
        tracing::warn!(
            repair = format!("chown -R {account}: {}", storage_root.display()),
            "running as root in another account's data directory; new files belong to root until this server stops, so \
             run the repair command if it is killed"
        );
        Some(Self { storage_root })
    }
}

impl Drop for RootService {
    fn drop(&mut self) {
        if self.storage_root.exists()
            && let Err(error) = hand_over(&self.storage_root)
        {
            let path = self.storage_root.display();
            tracing::error!(%path, %error, "cannot give root's files to the data directory's owner; use chown -R");
        }
    }
}
