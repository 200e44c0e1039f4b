//! Enables and withdraws the reflogs of an imported repository. `state` has the rule, and `set_aside` handles the
//! files that remain after a withdrawal.
//!
//! surehook grants no access to reflogs, and refuses no repository because of them. A default ACL would ignore `chgrp`
//! and outlive a detach, and `core.sharedRepository` would also widen the modes of objects and refs. Hooks alone would
//! combine the updates that run no hook.

mod set_aside;
mod state;

use std::path::Path;

use surehook_core::blocking;

pub use self::state::Unrecorded;
use self::state::{Change, ReflogState};
use super::{ImportedError, ImportedRepository, LOG_ALWAYS, LOG_KEY, failed, logs_branches, open};
use crate::account_config::{own_file, refers_to_other_files};
use crate::owner::{Owner, git_command, quoted};
use crate::sharing::SharedRepository;
use crate::sharing::obsolete_acl::ObsoleteAcl;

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
/// The ids of the other accounts that have written to the repository. `git gc` replaces the files that show them.
pub(super) const OTHER_ACCOUNTS_KEY: &str = "surehook.otherAccounts";

/// Whether [`try_hooks`] or [`repair`] has anything to do. Blocking.
pub fn needs_repair(git_dir: &Path) -> bool {
    ReflogState::read(git_dir).is_some_and(|state| state.change.is_some() || state.has_new_account || state.needs_hooks)
}

/// The shell command that gives `core.logAllRefUpdates` this value. Blocking.
pub fn enable_command(git_dir: &Path, value: &str) -> String {
    if !own_file(git_dir).is_some_and(|file| refers_to_other_files(&file)) {
        return git_command(git_dir, &format!("config --replace-all {LOG_KEY} {value}"));
    }

    // `git config` writes to the existing section, and an included file that follows it would still win.
    let as_owner = Owner::of(git_dir).map(Owner::command_prefix).unwrap_or_default();
    let file = quoted(&git_dir.join("config"));
    format!(r"printf '\n[core]\n\tlogAllRefUpdates = {value}\n' | {as_owner}tee -a {file}")
}

/// Installs the recording hooks if they should replace the reflogs. Idempotent.
///
/// A failure is no error: the reflogs then stay, or the repository is reported as [`Unrecorded`].
pub async fn try_hooks(repository: &ImportedRepository) {
    let path = &repository.path;
    let is_needed = |state: ReflogState| state.needs_hooks || matches!(state.change, Some(Change::Withdraw));
    if blocking::in_place(|| ReflogState::read(path)).is_some_and(is_needed)
        && let Err(error) = repository.record_with_hooks().await
    {
        tracing::debug!(path = %path.display(), error = &error as &dyn std::error::Error, "cannot install the hooks");
    }
}

/// Makes the reflogs follow the rule, and removes the ACL of 0.9.0. Idempotent.
///
/// First call [`try_hooks`]. Reflogs are withdrawn only if the repository `is_captured` since, so that no update is lost.
pub async fn repair(repository: &ImportedRepository, is_captured: bool) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    let Some(state) = blocking::in_place(|| ReflogState::read(path)) else { return Ok(()) };

    if state.has_new_account {
        let ids = Vec::from_iter(state.other_accounts.iter().map(u32::to_string));
        git.set_config_value(path, OTHER_ACCOUNTS_KEY, &ids.join(" ")).await?;
    }

    match state.change {
        Some(Change::Enable { is_watched }) => enable(repository, if is_watched { &BRANCHES } else { &ALL_REFS }).await,
        Some(Change::Withdraw) if is_captured => {
            tracing::warn!(path = %path.display(), "turning off reflogs that can lock out a pusher; see surehook doctor");
            withdraw(repository).await
        }
        Some(Change::RemoveAcl(obsolete)) => {
            let has_created_logs = obsolete.has_created_logs();
            let remove = || repository.owner.act(|| obsolete.remove());
            blocking::in_place(remove).map_err(failed("removing an ACL from the reflogs of", path))?;
            Ok(git.set_config_value(path, LOGS_ADDED_KEY, &has_created_logs.to_string()).await?)
        }
        Some(Change::Withdraw) | None => Ok(()),
    }
}

/// Enables the reflogs of all refs. If they can lock out a pusher, [`repair`] decides once the hooks are installed.
pub(super) async fn enable_for_all_refs(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let value = repository.git.config_value(&repository.path, LOG_KEY).await?;
    if value.is_some_and(|value| value.eq_ignore_ascii_case(LOG_ALWAYS)) {
        return Ok(());
    }
    enable_if_harmless(repository, &ALL_REFS).await
}

/// Like [`enable_for_all_refs`], for branches. Narrows the setting of an earlier import.
pub(super) async fn enable_for_branches(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    if repository.setting(ALL_REFS.marker)?.is_none() {
        return if logs_branches(&open(path)?) { Ok(()) } else { enable_if_harmless(repository, &BRANCHES).await };
    }

    git.remove_config_value(path, LOG_KEY, ALL_REFS.pattern).await?;
    let set_aside = || repository.owner.act(|| set_aside::pull_request_reflogs(path));
    let moved = blocking::in_place(set_aside).map_err(failed("moving the reflogs of pull requests in", path));

    // In a shared repository, `repair` withdraws the new setting once the reflogs are captured.
    if !logs_branches(&open(path)?) {
        add(repository, &BRANCHES).await?;
    }
    git.unset_config_value(path, ALL_REFS.marker).await?;
    moved
}

/// Removes the settings that surehook added, and keeps the reflogs from locking out a pusher. Idempotent.
pub(super) async fn withdraw(repository: &ImportedRepository) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
    let added = added_settings(repository).await?;
    for setting in &added {
        git.remove_config_value(path, LOG_KEY, setting.pattern).await?;
    }

    if !added.is_empty() {
        let logs_added = git.config_value(path, LOGS_ADDED_KEY).await?;
        let obsolete = if logs_added.is_none() { ObsoleteAcl::find(path) } else { None };
        let has_created_logs = logs_added.is_some_and(|value| value == "true")
            || obsolete.as_ref().is_some_and(ObsoleteAcl::has_created_logs);

        let clean_up = || {
            let removed = obsolete.as_ref().map_or(Ok(()), ObsoleteAcl::remove);
            set_aside::harmful_reflogs(path, has_created_logs)?;
            removed
        };
        // Another account's files can be out of the owner's reach, which must not prevent a detach.
        if let Err(error) = blocking::in_place(|| repository.owner.act(clean_up)) {
            tracing::warn!(path = %path.display(), %error, "cannot clean up the reflogs; check logs and surehook-reflogs-*");
        }
    }

    // The markers come last, so that an interrupted call can be repeated.
    for marker in added.iter().map(|setting| setting.marker).chain([LOGS_ADDED_KEY]) {
        git.unset_config_value(path, marker).await?;
    }
    Ok(())
}

async fn enable_if_harmless(repository: &ImportedRepository, setting: &Setting) -> Result<(), ImportedError> {
    if blocking::in_place(|| SharedRepository::at_risk(&repository.path, None)).is_some() {
        return Ok(());
    }
    enable(repository, setting).await
}

async fn enable(repository: &ImportedRepository, setting: &Setting) -> Result<(), ImportedError> {
    let ImportedRepository { git, path, .. } = repository;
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
