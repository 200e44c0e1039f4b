//! Decides whether a repository should have surehook's reflogs. Blocking and read-only.
//!
//! | A reflog [can lock out a pusher](crate::sharing) | Another account has written | Git runs our hook | Reflogs |
//! |---|---|---|---|
//! | No | | | On |
//! | Yes | No | No | On |
//! | Yes | No | Possibly | Unchanged |
//! | Yes | No | Yes | Off |
//! | Yes | Yes | | Off. Without the hook, the updates are [`Unrecorded`] |

use std::collections::BTreeSet;
use std::path::Path;

use gix::config::File;

use super::{ALL_REFS, BRANCHES, LOGS_ADDED_KEY, OTHER_ACCOUNTS_KEY};
use crate::account_config::{AccountConfig, LoggedRefs, own_file};
use crate::command::GitError;
use crate::hooks::recording::{Obstacle, Recording};
use crate::hooks::{self, records};
use crate::hosted::ID_KEY;
use crate::imported::WATCHED_BY_KEY;
use crate::owner::Owner;
use crate::sharing::SharedRepository;
use crate::sharing::obsolete_acl::ObsoleteAcl;

/// Neither reflogs nor hooks record some account's ref updates, so those between two captures become one event.
pub struct Unrecorded {
    pub obstacle: Obstacle,
    /// The next scan enables the reflogs.
    pub is_repairable: bool,
}

impl Unrecorded {
    /// Fails if Git cannot read the configuration.
    pub fn find(git_dir: &Path) -> Result<Option<Self>, GitError> {
        let Some(file) = own_file(git_dir).filter(is_imported) else { return Ok(None) };
        let config = AccountConfig::of_repository(git_dir)?;
        if config.has_reflogs() {
            return Ok(None);
        }

        let state = ReflogState::of(git_dir, &file, config.logged)?;
        let owner = Owner::of(git_dir).map_err(GitError::Run)?;
        let others = state.other_accounts.iter().map(|user| Owner { user: *user, ..owner });
        let can_write_records = state.other_accounts.is_empty()
            || SharedRepository::detect(git_dir).is_none_or(|shared| shared.can_write(&records::directory(git_dir)));

        let mut configs = Vec::new();
        for account in [owner].into_iter().chain(others) {
            configs.extend(AccountConfig::all_of(account, git_dir)?);
        }
        let obstacle = configs.iter().filter(|config| !config.has_reflogs()).find_map(|config| {
            match Recording::of(git_dir, config.hooks_path.as_deref()) {
                Recording::Impossible(obstacle) => Some(obstacle),
                _ if !can_write_records => Some(Obstacle::RecordsNotWritable),
                Recording::Certain | Recording::Possible => None,
            }
        });
        let is_repairable = matches!(state.change, Some(Change::Enable { .. }));
        Ok(obstacle.map(|obstacle| Self { obstacle, is_repairable }))
    }
}

/// What the reflogs need.
pub(super) enum Change {
    Enable { is_watched: bool },
    Withdraw,
    RemoveAcl(ObsoleteAcl),
}

pub(super) struct ReflogState {
    pub(super) change: Option<Change>,
    /// The accounts besides the owner that have written to the repository.
    pub(super) other_accounts: BTreeSet<u32>,
    /// Some of them are not in the configuration yet.
    pub(super) has_new_account: bool,
    /// Hooks could replace the reflogs, but are not all installed.
    pub(super) needs_hooks: bool,
}

impl ReflogState {
    /// `None` if the repository is unreadable or detached. The health check reports a configuration that Git cannot read.
    pub(super) fn read(git_dir: &Path) -> Option<Self> {
        let file = own_file(git_dir).filter(is_imported)?;
        Self::of(git_dir, &file, AccountConfig::of_repository(git_dir).ok()?.logged).ok()
    }

    /// `config` has surehook's own keys, and `logged` is the repository's effective setting.
    fn of(git_dir: &Path, config: &File, logged: Option<LoggedRefs>) -> Result<Self, GitError> {
        let is_set = |key: &str| config.string(key).is_some();
        let is_watched = is_set(WATCHED_BY_KEY);
        let is_added = is_set(ALL_REFS.marker) || is_set(BRANCHES.marker);
        let needed = if is_watched { LoggedRefs::Branches } else { LoggedRefs::All };
        let mut state =
            Self { change: None, other_accounts: stored_accounts(config), has_new_account: false, needs_hooks: false };
        // The administrator has enabled the reflogs.
        if !is_added && logged >= Some(needed) {
            return Ok(state);
        }

        // If a later release than 0.9.0 enabled the reflogs, even an identical ACL is an administrator's.
        let obsolete = if is_added && !is_set(LOGS_ADDED_KEY) { ObsoleteAcl::find(git_dir) } else { None };
        let at_risk = SharedRepository::at_risk(git_dir, obsolete.as_ref());
        let mut keeps_reflogs = true;
        if let Some(shared) = &at_risk {
            let has_hook = relies_on_hook(git_dir, is_added)?;
            // Objects are many, and matter only if they decide: they are all that a rejected push leaves.
            let checks_objects = !has_hook && state.other_accounts.is_empty();
            for account in shared.other_writers(checks_objects) {
                state.has_new_account |= state.other_accounts.insert(account);
            }
            state.needs_hooks = hooks::needs_repair(git_dir);
            keeps_reflogs = !has_hook && state.other_accounts.is_empty();
        }

        // A value that turns reflogs off is the administrator's decision, unless a withdrawal may have uncovered it.
        let may_enable = logged.is_none() || (!is_added && at_risk.is_some());
        state.change = match (keeps_reflogs, obsolete) {
            (true, Some(obsolete)) => Some(Change::RemoveAcl(obsolete)),
            (true, None) if may_enable => Some(Change::Enable { is_watched }),
            (false, _) if is_added => Some(Change::Withdraw),
            _ => None,
        };
        Ok(state)
    }
}

fn relies_on_hook(git_dir: &Path, has_reflogs: bool) -> Result<bool, GitError> {
    let configs = AccountConfig::all_of(Owner::of(git_dir).map_err(GitError::Run)?, git_dir)?;
    Ok(configs.iter().all(|config| match Recording::of(git_dir, config.hooks_path.as_deref()) {
        Recording::Certain => true,
        // A guess neither takes reflogs away, nor adds any that can reject a push.
        Recording::Possible => !has_reflogs,
        Recording::Impossible(_) => false,
    }))
}

fn stored_accounts(config: &File) -> BTreeSet<u32> {
    let ids = config.string(OTHER_ACCOUNTS_KEY).unwrap_or_default().to_string();
    ids.split(' ').filter_map(|id| id.parse().ok()).collect()
}

fn is_imported(config: &File) -> bool {
    config.string(ID_KEY).is_some()
}
