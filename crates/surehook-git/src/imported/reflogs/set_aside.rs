//! Moves reflogs out of Git's way. Blocking; call it as the owner.
//!
//! **No reflog is ever deleted.** It can be the only record of a force-pushed commit, and another program may rely on it.
//!
//! Git appends to an existing reflog even without the setting, and `git gc` rewrites it with its caller's umask.
//! Withdrawing the setting therefore does not end a lockout. The first matching row applies:
//!
//! | The directory `logs` | Result |
//! |---|---|
//! | Is wanted by the owner's configuration, or by Gitea | It stays |
//! | Locks out a pusher | It is renamed to `surehook-reflogs-ID` |
//! | Was created because of surehook, and could lock out a pusher later | The same |
//! | Any other | It stays |

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::account_config::{AccountConfig, LoggedRefs};
use crate::owner::Owner;
use crate::sharing::{SharedRepository, entries};

/// Gitea enables the reflogs of branches in a file of its own, and pushes with one account.
const GITEA_HOOK: &str = "hooks/post-receive.d/gitea";

/// Applies the table in the header, after surehook's setting is gone.
pub(super) fn harmful_reflogs(git_dir: &Path, has_created_logs: bool) -> io::Result<()> {
    let logs = git_dir.join("logs");
    if !logs.is_dir() || wanted_reflogs(git_dir)? != LoggedRefs::None || git_dir.join(GITEA_HOOK).exists() {
        return Ok(());
    }
    let locks_out = SharedRepository::detect(git_dir).is_some_and(|shared| shared.has_exclusive_reflog());
    let may_lock_out_later = has_created_logs && SharedRepository::at_risk(git_dir, None).is_some();
    if !locks_out && !may_lock_out_later {
        return Ok(());
    }

    let renamed = new_directory(git_dir);
    fs::rename(&logs, &renamed)?;
    remove_empty_directories(&renamed);
    if renamed.exists() {
        tracing::warn!(path = %renamed.display(), "set aside reflogs that can lock out a pusher; git gc ignores them");
    }
    Ok(())
}

/// The reflogs of pull requests would keep commits that were purged by a force push.
pub(super) fn pull_request_reflogs(git_dir: &Path) -> io::Result<()> {
    let logs = git_dir.join("logs/refs/pull");
    if !logs.is_dir() || wanted_reflogs(git_dir)? == LoggedRefs::All {
        return Ok(());
    }
    let refs = new_directory(git_dir).join("refs");
    fs::create_dir_all(&refs)?;
    fs::rename(&logs, refs.join("pull"))
}

fn wanted_reflogs(git_dir: &Path) -> io::Result<LoggedRefs> {
    let configs = AccountConfig::all_of(Owner::of(git_dir)?, git_dir).map_err(io::Error::other)?;
    Ok(configs.iter().filter_map(|config| config.logged).max().unwrap_or_default())
}

fn new_directory(git_dir: &Path) -> PathBuf {
    git_dir.join(format!("surehook-reflogs-{}", Uuid::new_v4()))
}

fn remove_empty_directories(root: &Path) {
    let directories = Vec::from_iter(entries(root).filter(|(_, metadata)| metadata.is_dir()));
    for (path, _) in directories.iter().rev() {
        // This fails if the directory holds a reflog.
        let _ = fs::remove_dir(path);
    }
}
