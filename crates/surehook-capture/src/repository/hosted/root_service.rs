//! Keeps an account's data directory usable when root runs `serve` in it, for example to debug the service.
//!
//! The server cannot switch to the account, because it may need root for other accounts' imported repositories. It
//! writes to each hosted repository as its owner instead.

use std::path::Path;

use surehook_git::owner::hand_over;
use surehook_store::postgres::data_directory::account_of;

use super::STORAGE_DIRECTORY;

/// If this process is root and another account owns `data`, gives it the files that root has left in its repositories.
pub fn return_files(data: &Path) {
    let storage_root = data.join(STORAGE_DIRECTORY);
    if account_of(data).is_some()
        && storage_root.exists()
        && let Err(error) = hand_over(&storage_root)
    {
        let path = storage_root.display();
        tracing::error!(%path, %error, "cannot give root's files to the data directory's owner; use chown -R");
    }
}
