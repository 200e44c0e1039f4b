//! The account under which a storage's server runs. A command run by root can do more than that account.

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Access, access};
use surehook_git::owner::Owner;
use surehook_store::postgres::data_directory::account_of;

use super::hook_socket::socket_path;
use super::hosted::Storage;

impl Storage {
    /// If this process is root and the server is not, the server's account. That is the owner of the storage, unless
    /// root is serving it now.
    pub fn service_account(&self) -> Option<Owner> {
        let root_socket = || UnixDatagram::unbound()?.connect(socket_path(&self.root, self.storage_id));
        account_of(&self.root).filter(|_| root_socket().is_err())
    }

    /// The hook socket of the server, whose location depends on its account.
    pub(crate) fn service_socket(&self) -> PathBuf {
        let path = || socket_path(&self.root, self.storage_id);
        self.service_account().and_then(|account| account.act(|| Ok(path())).ok()).unwrap_or_else(path)
    }
}

/// Checks that `account` can find the repositories below `root` and write to them. Blocking. Returns the first obstacle.
pub fn check_access(account: Owner, root: &Path, repositories: &[PathBuf]) -> io::Result<()> {
    let failed = |path: &Path, error: io::Error| io::Error::other(format!("cannot access {}: {error}", path.display()));
    for path in repositories {
        // A repository may have been deleted since it was listed.
        if let Some(owner) = Owner::of(path).ok().filter(|owner| owner.user != account.user) {
            return Err(io::Error::other(format!("{} belongs to {}", path.display(), owner.name())));
        }
    }
    let existing: Vec<&PathBuf> = repositories.iter().filter(|path| path.exists()).collect();
    account.act(|| {
        fs::read_dir(root).map_err(|error| failed(root, error))?;
        for path in existing {
            access(path.as_path(), Access::WRITE_OK).map_err(|error| failed(path, error.into()))?;
            for directory in path.ancestors().take_while(|directory| directory.starts_with(root)) {
                fs::read_dir(directory).map_err(|error| failed(directory, error))?;
            }
        }
        Ok(())
    })
}
