//! Enables the reflogs of an imported repository where they [lock out nobody](crate::sharing), and withdraws them.
//!
//! Git appends to an existing reflog even without the setting, and `git gc` rewrites it with its caller's umask.
//! Withdrawing the setting is therefore not enough. If Git's configuration then asks for no reflogs:
//!
//! | The directory `logs` | Result |
//! |---|---|
//! | Was created because of surehook | It is deleted |
//! | May be older, and locks out a pusher | It is renamed to `surehook-reflogs-ID` |
//! | May be older, and locks out nobody | It stays |

use std::fs;
use std::io;
use std::path::Path;

use surehook_core::blocking;
use surehook_core::files::if_exists;
use uuid::Uuid;

use super::{ImportedError, ImportedRepository, LOG_ALWAYS, LOG_KEY, failed, keeps_logs, logs_branches, open};
use crate::sharing::obsolete_acl::ObsoleteAcl;
use crate::sharing::{SharedRepository, log_entries};

/// A value of `core.logAllRefUpdates` that surehook can add.
struct Setting {
    value: &'static str,
    pattern: &'static str,
    /// The key that shows that surehook added the value.
    marker: &'static str,
}

const ALL_REFS: Setting = Setting { value: LOG_ALWAYS, pattern: "^always$", marker: "surehook.addedLogAllRefUpdates" };
const BRANCHES: Setting = Setting { value: "true", pattern: "^true$", marker: "surehook.addedBranchReflogs" };
/// Whether `logs` was missing when surehook added a setting. Unset if 0.9.0 or an earlier release added it.
const LOGS_ADDED_KEY: &str = "surehook.addedLogsFolder";

/// Whether [`repair`] has anything to do. Blocking. For a repository that is not shared, it reads no configuration.
pub fn needs_repair(git_dir: &Path) -> bool {
    let is_harmful = may_lock_out(git_dir, None);
    if !is_harmful && ObsoleteAcl::find(git_dir).is_none() {
        return false;
    }

    let Ok(repository) = open(git_dir) else { return false };
    let is_set = |key: &str| repository.config_snapshot().string(key).is_some();
    (is_set(ALL_REFS.marker) || is_set(BRANCHES.marker)) && (is_harmful || !is_set(LOGS_ADDED_KEY))
}

/// Installs the hooks that record each ref update in place of the reflogs. Idempotent.
pub async fn record_with_hooks(repository: &ImportedRepository) -> Result<(), ImportedError> {
    repository.create_hooks_directory().await?;
    repository.install_recording_hooks()
}

/// Withdraws surehook's reflogs if they can lock out a pusher, and removes the ACL of 0.9.0. Idempotent.
///
/// First call [`record_with_hooks`], and then capture the repository, so that no update is lost with the reflogs.
pub async fn repair(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    let obsolete = find_obsolete_acl(repository).await?;

    if blocking::in_place(|| may_lock_out(path, obsolete.as_ref())) {
        tracing::warn!(path = %path.display(), "turning off reflogs that can lock out a pusher; see surehook doctor");
        return withdraw(repository).await;
    }

    if let Some(obsolete) = obsolete {
        let has_created_logs = obsolete.has_created_logs();
        let remove = || repository.owner.act(|| obsolete.remove());
        blocking::in_place(remove).map_err(failed("removing an ACL from the reflogs of", path))?;
        git.set_config_value(path, LOGS_ADDED_KEY, &has_created_logs.to_string()).await?;
    }
    Ok(())
}

/// Enables the reflogs of all refs, unless they can lock out a pusher.
pub(super) async fn enable_for_all_refs(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let value = repository.git.config_value(&repository.path, LOG_KEY).await?;
    if value.is_some_and(|value| value.eq_ignore_ascii_case(LOG_ALWAYS)) {
        return Ok(());
    }
    enable(repository, &ALL_REFS).await
}

/// Enables the reflogs of branches, unless they can lock out a pusher. Narrows the setting of an earlier import.
pub(super) async fn enable_for_branches(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    if repository.setting(ALL_REFS.marker)?.is_none() {
        return if logs_branches(&open(path)?) { Ok(()) } else { enable(repository, &BRANCHES).await };
    }

    // In a shared repository, `repair` withdraws the new setting once the reflogs are captured.
    git.remove_config_value(path, LOG_KEY, ALL_REFS.pattern).await?;
    if !logs_branches(&open(path)?) {
        add(repository, &BRANCHES).await?;
    }
    git.unset_config_value(path, ALL_REFS.marker).await?;

    let logs = path.join("logs/refs/pull");
    repository.owner.act(|| if_exists(fs::remove_dir_all(&logs))).map_err(failed("removing", &logs))?;
    Ok(())
}

/// Removes the settings that surehook added, and what they have caused. Idempotent.
pub(super) async fn withdraw(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    let added = added_settings(repository).await?;
    for setting in &added {
        git.remove_config_value(path, LOG_KEY, setting.pattern).await?;
    }

    if !added.is_empty() {
        let obsolete = find_obsolete_acl(repository).await?;
        let is_ours = git.config_value(path, LOGS_ADDED_KEY).await?.is_some_and(|value| value == "true")
            || obsolete.as_ref().is_some_and(ObsoleteAcl::has_created_logs);
        let is_wanted = keeps_logs(git, path).await || open(path).is_ok_and(|opened| logs_branches(&opened));

        // Another account's files can be out of the owner's reach, which must not prevent a detach.
        let clean_up = || repository.owner.act(|| clean_up(path, obsolete.as_ref(), is_ours, is_wanted));
        if let Err(error) = blocking::in_place(clean_up) {
            tracing::warn!(path = %path.display(), %error, "cannot clean up the reflogs; check logs and surehook-reflogs-*");
        }
    }

    // The markers come last, so that an interrupted call can be repeated.
    for marker in added.iter().map(|setting| setting.marker).chain([LOGS_ADDED_KEY]) {
        git.unset_config_value(path, marker).await?;
    }
    Ok(())
}

fn may_lock_out(git_dir: &Path, ignored: Option<&ObsoleteAcl>) -> bool {
    SharedRepository::detect(git_dir).is_some_and(|shared| !shared.shares_new_reflogs(ignored))
}

async fn enable(repository: &ImportedRepository, setting: &Setting) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    if blocking::in_place(|| may_lock_out(path, None)) {
        return Ok(());
    }

    if added_settings(repository).await?.is_empty() {
        let is_missing = path.join("logs").symlink_metadata().is_err();
        git.set_config_value(path, LOGS_ADDED_KEY, &is_missing.to_string()).await?;
    }
    add(repository, setting).await
}

/// The marker comes first, so that [`withdraw`] can undo an interrupted call.
async fn add(repository: &ImportedRepository, setting: &Setting) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    git.set_config_value(path, setting.marker, "true").await?;
    Ok(git.add_config_value(path, LOG_KEY, setting.value).await?)
}

async fn added_settings(repository: &ImportedRepository) -> Result<Vec<Setting>, ImportedError> {
    let mut added = Vec::new();
    for setting in [ALL_REFS, BRANCHES] {
        if repository.git.config_value(&repository.path, setting.marker).await?.is_some() {
            added.push(setting);
        }
    }
    Ok(added)
}

/// If a later release than 0.9.0 enabled the reflogs, even an identical ACL is an administrator's.
async fn find_obsolete_acl(repository: &ImportedRepository) -> Result<Option<ObsoleteAcl>, ImportedError> {
    if repository.git.config_value(&repository.path, LOGS_ADDED_KEY).await?.is_some() {
        return Ok(None);
    }
    Ok(ObsoleteAcl::find(&repository.path))
}

/// Applies the table in the header. Blocking; call it as the owner.
fn clean_up(git_dir: &Path, obsolete: Option<&ObsoleteAcl>, is_ours: bool, is_wanted: bool) -> io::Result<()> {
    let logs = git_dir.join("logs");
    // Renaming works even if the owner cannot delete the contents.
    let renamed = git_dir.join(format!("surehook-reflogs-{}", Uuid::new_v4()));
    let delete = || fs::rename(&logs, &renamed).and_then(|()| fs::remove_dir_all(&renamed));
    if is_ours && !is_wanted {
        return if_exists(delete()).map(drop);
    }

    if let Some(obsolete) = obsolete {
        obsolete.remove()?;
    }

    if is_wanted || !SharedRepository::detect(git_dir).is_some_and(|shared| shared.has_exclusive_reflog()) {
        return Ok(());
    }
    // An unreadable directory only looks empty, but cannot be deleted either.
    if log_entries(git_dir).all(|(_, metadata)| metadata.is_dir()) {
        return delete();
    }
    tracing::warn!(path = %renamed.display(), "setting aside reflogs that lock out a pusher; you can delete them");
    fs::rename(&logs, &renamed)
}
