//! Chooses the account that runs PostgreSQL, which refuses to run as root.
//!
//! An ordinary user runs it directly. Root uses the first of: the cluster's owner, the data directory's owner unless
//! that is root, and `postgres`. It never chooses `nobody`, because the other services that share that account could
//! read the cluster.
#![expect(clippy::disallowed_methods, reason = "starts a shell to test directory access")]

use std::{
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use rustix::fs::Access;

use super::EmbeddedError;

/// An account that runs PostgreSQL instead of root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) name: String,
    pub(super) user: u32,
    pub(super) group: u32,
    pub(super) home: PathBuf,
}

/// Returns `None` if the current user runs the server. `data` need not exist yet.
pub(super) fn choose(data: &Path, cluster: &Path) -> Result<Option<Account>, EmbeddedError> {
    let current_user = rustix::process::geteuid().as_raw();
    let owner_of = |path: &Path| std::fs::symlink_metadata(path).ok().map(|found| (found.uid(), found.gid()));
    // A link to the data directory usually belongs to root, whoever owns the directory.
    let data_owner = owner_of(data.canonicalize().as_deref().unwrap_or(data));
    if current_user != 0 {
        // PostgreSQL requires ownership of the cluster. The data directory only has to be writable.
        let writable = |path: &Path| rustix::fs::access(path, Access::WRITE_OK | Access::EXEC_OK).is_ok();
        return match (owner_of(cluster), data_owner) {
            (Some((owner, _)), _) if owner != current_user => {
                Err(EmbeddedError::NotOurs { path: cluster.to_owned(), owner })
            }
            (None, Some((owner, _))) if owner != current_user && !writable(data) => {
                Err(EmbeddedError::NotOurs { path: data.to_owned(), owner })
            }
            _ => Ok(None),
        };
    }
    match owner_of(cluster) {
        Some((0, _)) => {
            let account = default_account(accounts())?.name;
            Err(EmbeddedError::ClusterOfRoot { cluster: cluster.to_owned(), account })
        }
        Some((user, group)) => Ok(Some(of_user(user, group))),
        None => match data_owner {
            Some((user, group)) if user != 0 => Ok(Some(of_user(user, group))),
            _ => default_account(accounts()).map(Some),
        },
    }
}

fn default_account(known: Vec<Account>) -> Result<Account, EmbeddedError> {
    known.into_iter().find(|account| account.name == "postgres" && account.user != 0).ok_or(EmbeddedError::NoAccount)
}

fn of_user(user: u32, group: u32) -> Account {
    let known = accounts().into_iter().find(|account| account.user == user);
    known.unwrap_or_else(|| Account { name: format!("uid {user}"), user, group, home: PathBuf::new() })
}

/// The accounts in `/etc/passwd`.
pub(super) fn accounts() -> Vec<Account> {
    let Ok(bytes) = std::fs::read("/etc/passwd") else { return Vec::new() };
    let line = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?.to_owned();
        let user = fields.nth(1)?.parse().ok()?;
        let group = fields.next()?.parse().ok()?;
        Some(Account { name, user, group, home: fields.nth(1)?.into() })
    };
    String::from_utf8_lossy(&bytes).lines().filter_map(line).collect()
}

impl Account {
    /// Checks that this account can enter `directory`. The error names the first ancestor that blocks it.
    pub(super) fn check_access(&self, directory: &Path) -> Result<(), EmbeddedError> {
        // Modes, ACLs and mount options all matter, so try it in a shell that runs as the account.
        let script = r#"for dir; do cd "$dir" 2>/dev/null || exit 1; printf .; done"#;
        let mut ancestors: Vec<PathBuf> = directory.ancestors().map(Path::to_owned).collect();
        ancestors.reverse();
        let shell = Path::new("/bin/sh");
        let output = Command::new(shell)
            .args(["-c", script, "sh"])
            .args(&ancestors)
            .env_clear()
            .current_dir("/")
            .uid(self.user)
            .gid(self.group)
            .stdin(Stdio::null())
            .output()
            .map_err(|source| EmbeddedError::Program { program: shell.to_owned(), source })?;
        match ancestors.get(output.stdout.len()) {
            None => Ok(()),
            Some(closed) => Err(EmbeddedError::NotPassable { folder: closed.clone(), account: self.name.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_of_root_never_belongs_to_a_shared_account() {
        let account = |name: &str, user| Account { name: name.into(), user, group: user, home: PathBuf::new() };
        let nobody = account("nobody", 65534);
        assert_eq!(default_account(vec![nobody.clone(), account("postgres", 105)]).unwrap().user, 105);
        assert!(matches!(default_account(vec![nobody]), Err(EmbeddedError::NoAccount)));
    }
}
