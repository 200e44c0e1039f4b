//! Checks whether an existing repository can be imported, and makes the few changes that an import needs.
//!
//! It adds a reflog setting, an id and hooks, all as the repository's owner. Existing settings and
//! hooks are never replaced, so [`ImportedRepository::release`] restores them. It deletes no reflog.

pub mod reflogs;

use std::io;
use std::path::{Path, PathBuf};

use surehook_core::blocking;
use surehook_core::files::if_exists;
use uuid::Uuid;

use super::backend::ObjectFormat;
use super::command::{Git, GitError};
use super::hooks::{self, IMPORT_MARK, POST_RECEIVE};
use super::hosted::ID_KEY;
use super::network_disk;
use super::scope::{RefScope, SCOPE_KEY};
use crate::account_config::{AccountConfig, LoggedRefs};
use crate::owner::{Owner, Relation, git_command, quoted};

const LOG_KEY: &str = "core.logAllRefUpdates";
const LOG_ALWAYS: &str = "always";
/// Set if the import created the hooks directory.
const HOOKS_ADDED_KEY: &str = "surehook.addedHooksFolder";
/// The storage that watches the repository. It identifies the installation after its database is restored.
pub const WATCHED_BY_KEY: &str = "surehook.watchedBy";

/// Why a repository cannot be imported or detached.
#[derive(Debug, thiserror::Error)]
pub enum ImportedError {
    /// The path is not a bare repository.
    #[error("{path} is not a bare repository: {reason}")]
    NotBare {
        /// The path.
        path: PathBuf,
        /// The check that failed.
        reason: String,
    },
    /// Its ref format has no reflog files.
    #[error("{0} uses the `reftable` ref format, which is not supported; convert it as its owner: {fix}", fix = migrate_refs_command(.0))]
    RefStorage(PathBuf),
    /// It is on a network file system.
    #[error("{path} is on a network file system ({kind}), where changes by other machines can go undetected")]
    NetworkDisk {
        /// The path.
        path: PathBuf,
        /// The file system type.
        kind: &'static str,
    },
    /// It belongs to another account, and we are not root.
    #[error("{path} belongs to {}, and surehook writes there only as that account", .owner.name())]
    NotOwner {
        /// The path.
        path: PathBuf,
        /// Its owner.
        owner: Owner,
    },
    /// git failed.
    #[error(transparent)]
    Git(#[from] GitError),
    /// The file system failed.
    #[error("{action} {path}")]
    Io {
        /// The operation.
        action: &'static str,
        /// The path.
        path: PathBuf,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
}

/// The outcome of installing the hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hook {
    /// The hook is installed.
    Installed,
    /// The hook is installed, but has no effect because the owner cannot execute surehook.
    Mute {
        /// The program.
        program: PathBuf,
    },
    /// Another hook exists. The operator must add a line to it.
    Line {
        /// The hook.
        hook: PathBuf,
        /// The shell command to add.
        line: String,
    },
}

/// The command with which the hook notifies the server.
#[derive(Clone, Debug)]
pub struct NotifyCommand {
    /// This program, by an absolute path.
    pub program: PathBuf,
    /// The server's hook socket.
    pub socket: PathBuf,
}

/// An existing bare repository that can be imported.
#[derive(Clone, Debug)]
pub struct ImportedRepository {
    /// Its canonical path.
    pub path: PathBuf,
    /// Its owner.
    pub owner: Owner,
    /// The hash of its object ids.
    pub object_format: ObjectFormat,
    /// The id from an earlier import, if any.
    pub id: Option<Uuid>,
    git: Git,
}

impl ImportedRepository {
    /// Checks that the repository at `path` can be imported. Writes nothing.
    pub async fn inspect(git: &Git, path: &Path) -> Result<Self, ImportedError> {
        let path = std::fs::canonicalize(path).map_err(failed("accessing", path))?;
        check_layout(&path)?;
        if let Some(kind) = network_disk::kind_of(&path).map_err(failed("checking the file system of", &path))? {
            return Err(ImportedError::NetworkDisk { path, kind });
        }
        let owner = Owner::of(&path).map_err(failed("accessing", &path))?;
        if owner.relation() == Relation::Stranger {
            return Err(ImportedError::NotOwner { path, owner });
        }
        let git = git.acting_as(owner);
        let storage = git.config_value(&path, "extensions.refStorage").await?;
        if storage.is_some_and(|storage| !storage.eq_ignore_ascii_case("files")) || path.join("reftable").is_dir() {
            return Err(ImportedError::RefStorage(path));
        }
        let id = git.config_value(&path, ID_KEY).await?.and_then(|id| Uuid::parse_str(&id).ok());
        let opened = open(&path)?;
        if !opened.is_bare() {
            return Err(ImportedError::NotBare { path, reason: "it has a work tree".into() });
        }
        Ok(Self { path, owner, object_format: opened.object_hash(), id, git })
    }

    /// Refers to a registered repository without validating its content.
    pub fn known(git: &Git, path: PathBuf, object_format: ObjectFormat) -> Result<Self, ImportedError> {
        let owner = Owner::of(&path).map_err(failed("accessing", &path))?;
        if owner.relation() == Relation::Stranger {
            return Err(ImportedError::NotOwner { path, owner });
        }
        Ok(Self { git: git.acting_as(owner), path, owner, object_format, id: None })
    }

    /// Writes the id, and enables reflogs for all refs unless they can lock out a pusher. Idempotent.
    ///
    /// # Errors
    /// Partial changes remain until [`Self::release`] undoes them.
    pub async fn adopt(&self, id: Uuid) -> Result<(), ImportedError> {
        reflogs::enable_for_all_refs(self).await?;
        Ok(self.git.set_config_value(&self.path, ID_KEY, &id.to_string()).await?)
    }

    /// Prepares the repository for a watch. Only branches get reflogs: on the refs of pull requests, they would keep
    /// commits that were purged by a force push. Idempotent.
    pub async fn adopt_watched(&self, id: Uuid, storage_id: Uuid, scope: RefScope) -> Result<(), ImportedError> {
        let git = &self.git;
        let path = &self.path;
        reflogs::enable_for_branches(self).await?;
        self.record_with_hooks().await?;
        let is_limited = (scope == RefScope::BranchesAndTags).to_string();
        for (key, value) in
            [(SCOPE_KEY, is_limited), (WATCHED_BY_KEY, storage_id.to_string()), (ID_KEY, id.to_string())]
        {
            if self.setting(key)?.as_ref() != Some(&value) {
                git.set_config_value(path, key, &value).await?;
            }
        }
        reflogs::repair(self, false).await
    }

    /// The storage that last watched the repository.
    pub fn watching_storage(&self) -> Result<Option<Uuid>, ImportedError> {
        Ok(self.setting(WATCHED_BY_KEY)?.and_then(|id| id.parse().ok()))
    }

    /// Installs the `post-receive` hook, unless another one exists. If there is a `post-receive.d` directory, as in
    /// Gitea, the hook goes there, and the hooks that record the pusher are installed too. A repository without
    /// reflogs also gets those, and a shared one gets reflogs if Git does not run them. Idempotent.
    ///
    /// # Errors
    /// As [`Self::adopt`].
    pub async fn install_hook(&self, id: Uuid, notify_command: &NotifyCommand) -> Result<Hook, ImportedError> {
        reflogs::try_hooks(self).await;
        reflogs::repair(self, false).await?;
        // An included file can override the setting.
        if !blocking::in_place(|| keeps_logs(&self.path))? {
            self.record_with_hooks().await?;
        }

        let elsewhere = blocking::in_place(|| AccountConfig::of_repository(&self.path))?.hooks_path;
        let hook = self.path.join("hooks").join(POST_RECEIVE);
        let line = hook_line_for(id, notify_command);
        if let Some(elsewhere) = elsewhere {
            // Other repositories may share that directory.
            return Ok(Hook::Line { hook: self.path.join(elsewhere).join(POST_RECEIVE), line });
        }
        self.create_hooks_directory().await?;
        let text = format!(
            "#!/bin/sh\n{IMPORT_MARK}; `surehook repo detach` removes it.\n\
             # It notifies the server of ref updates and never fails a push. The next scan finds any that it misses.\n\
             {line}\nexit 0\n"
        );
        let locations = hooks::locations(&self.path, POST_RECEIVE);
        if locations.is_empty() {
            return Ok(Hook::Line { hook, line });
        }
        for location in &locations {
            self.owner.act(|| hooks::write(location, &text)).map_err(failed("writing", location))?;
        }
        if locations != [hook] {
            self.install_recording_hooks()?;
        }
        let program = notify_command.program.clone();
        let can_run = || Ok(rustix::fs::access(&program, rustix::fs::Access::EXEC_OK)?);
        Ok(if self.owner.act(can_run).is_ok() { Hook::Installed } else { Hook::Mute { program } })
    }

    /// Undoes the changes of the import and deletes `files`. Idempotent.
    ///
    /// # Errors
    /// Some changes remain. Retry the call.
    pub async fn release(&self, files: &[&str]) -> Result<(), ImportedError> {
        let git = &self.git;
        let path = &self.path;
        let remove_directory = git.config_value(path, HOOKS_ADDED_KEY).await?.is_some();
        let removed = self.owner.act(|| {
            hooks::remove(path)?;
            if remove_directory {
                // This fails if other hooks were added since.
                let _ = std::fs::remove_dir(path.join("hooks"));
            }
            Ok(())
        });
        removed.map_err(failed("removing surehook's files from", path))?;
        reflogs::withdraw(self).await?;
        for key in [HOOKS_ADDED_KEY, SCOPE_KEY, WATCHED_BY_KEY, reflogs::OTHER_ACCOUNTS_KEY] {
            git.unset_config_value(path, key).await?;
        }
        // Without the id, no capture writes these files again, and the detach can no longer be retried.
        git.unset_config_value(path, ID_KEY).await?;
        let removed = self.owner.act(|| {
            for file in files {
                if_exists(std::fs::remove_file(path.join(file)))?;
            }
            Ok(())
        });
        removed.map_err(failed("removing surehook's files from", path))
    }

    async fn record_with_hooks(&self) -> Result<(), ImportedError> {
        self.create_hooks_directory().await?;
        self.install_recording_hooks()
    }

    async fn create_hooks_directory(&self) -> Result<(), ImportedError> {
        let directory = self.path.join("hooks");
        if !directory.exists() {
            self.git.set_config_value(&self.path, HOOKS_ADDED_KEY, "true").await?;
            self.owner.act(|| std::fs::create_dir_all(&directory)).map_err(failed("creating", &directory))?;
        }
        Ok(())
    }

    fn install_recording_hooks(&self) -> Result<(), ImportedError> {
        let install = || self.owner.act(|| hooks::install_recording(&self.path));
        blocking::in_place(install).map_err(failed("installing hooks in", &self.path))
    }

    /// Reads a setting without starting a process.
    fn setting(&self, key: &'static str) -> Result<Option<String>, ImportedError> {
        Ok(open(&self.path)?.config_snapshot().string(key).map(|value| value.to_string()))
    }
}

/// Whether the repository's own file, to which surehook adds its setting, enables reflogs for branches.
fn logs_branches(repository: &gix::Repository) -> bool {
    let config = repository.config_snapshot();
    config.boolean(LOG_KEY) == Some(true)
        || config.string(LOG_KEY).is_some_and(|value| value.eq_ignore_ascii_case(LOG_ALWAYS.as_bytes()))
}

/// Whether Git keeps reflogs for all refs when the repository's owner updates them. Blocking.
pub fn keeps_logs(repository: &Path) -> Result<bool, GitError> {
    if let Some(logged) = AccountConfig::of_repository(repository)?.logged {
        return Ok(logged == LoggedRefs::All);
    }
    let configs = AccountConfig::all_of(Owner::of(repository).map_err(GitError::Run)?, repository)?;
    Ok(configs.iter().all(|config| config.logged == Some(LoggedRefs::All)))
}

/// Whether the repository has an executable `post-receive` hook, or one in `post-receive.d`, that mentions this id.
/// Blocking.
pub fn has_notify_hook(repository: &Path, id: Uuid) -> Result<bool, GitError> {
    let elsewhere = AccountConfig::of_repository(repository)?.hooks_path;
    let hook = repository.join(elsewhere.as_deref().unwrap_or(Path::new("hooks"))).join(POST_RECEIVE);
    let parts = std::fs::read_dir(hook.with_extension("d")).into_iter().flatten().flatten();
    let mut scripts = parts.map(|part| part.path()).chain([hook]).filter_map(|path| hooks::read_executable(&path));
    Ok(scripts.any(|script| script.contains(&id.to_string())))
}

/// A shell command that notifies the server and never fails.
fn hook_line_for(id: Uuid, notify_command: &NotifyCommand) -> String {
    let program = quoted(&notify_command.program);
    let socket = quoted(&notify_command.socket);
    format!("{program} ring --socket {socket} {id} </dev/null >/dev/null 2>&1 || true")
}

/// The shell command that converts a repository to the `files` ref format.
pub fn migrate_refs_command(git_dir: &Path) -> String {
    git_command(git_dir, "refs migrate --ref-format=files")
}

/// The shell command that makes a repository unknown to every installation.
pub fn unset_id_command(git_dir: &Path) -> String {
    git_command(git_dir, &format!("config --unset {ID_KEY}"))
}

fn open(path: &Path) -> Result<gix::Repository, ImportedError> {
    let opened = super::open_options().open(path);
    opened.map_err(|error| ImportedError::NotBare { path: path.to_owned(), reason: error.to_string() })
}

fn check_layout(path: &Path) -> Result<(), ImportedError> {
    let not_bare = |reason: String| Err(ImportedError::NotBare { path: path.to_owned(), reason });
    if path.join(".git").exists() {
        return not_bare("it has a work tree".into());
    }
    if path.join("commondir").exists() {
        return not_bare("it is the administrative directory of a linked worktree".into());
    }
    match ["HEAD", "config", "objects", "refs"].iter().find(|name| !path.join(name).exists()) {
        Some(missing) => not_bare(format!("it has no {missing}")),
        None => Ok(()),
    }
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ImportedError {
    let path = path.to_owned();
    move |source| ImportedError::Io { action, path, source }
}
