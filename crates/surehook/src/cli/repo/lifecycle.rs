//! `repo rename`, `detach`, `delete`, `undelete` and `trash`.

use std::io::{BufRead, IsTerminal};

use surehook_outbox::Database;
use surehook_outbox::error_chain;
use surehook_outbox::store::operate::database_time;

use super::{details, find, parse_name, warnings};
use crate::cli::output::{Out, table, when};
use crate::cli::values::ask;
use crate::cli::{CliError, import};
use crate::git::head::SetHeadError;
use crate::repository::hosted::{Drained, HostingError, LifecycleError, RunningPushes, Storage, TRASH_DAYS};
use crate::repository::imported::{ImportError, Importer};
use crate::store::lifecycle::{self, Deleted};
use crate::store::repositories::{Origin, Repository};

/// The flags of `repo delete`.
pub(super) struct DeleteFlags {
    pub(super) yes: bool,
    pub(super) purge: bool,
    pub(super) force: bool,
}

/// What these commands share.
pub(super) struct Lifecycle {
    pub(super) database: Database,
    pub(super) storage: Storage,
    pub(super) out: Out,
}

impl Lifecycle {
    pub(super) async fn rename(&self, name: &str, new_name: &str) -> Result<(), CliError> {
        let (repository, new_name) = (find(&self.database, name).await?, parse_name(new_name)?);
        self.storage.rename(&repository, &new_name).await?;
        warnings::renamed(&self.database, &repository.name, new_name.as_str()).await?;
        warnings::orphaned_endpoints(&self.database, new_name.as_str()).await?;
        let details = details(&self.database, new_name.as_str()).await?;
        self.out.one(&details, || {
            format!("Renamed repository {} to {new_name}.\nClone URL: {}", repository.name, details.clone_url)
        })
    }

    pub(super) async fn detach(&self, name: &str, force: bool) -> Result<(), CliError> {
        let repository = find(&self.database, name).await?;
        if repository.origin != Origin::Imported {
            return Err(ImportError::NotImported(repository.name).into());
        }
        let _drained = self.drain(&repository, force).await?;
        import::detach(&Importer { storage: &self.storage, database: &self.database }, &repository, self.out).await?;
        warnings::orphaned_endpoints(&self.database, &repository.name).await
    }

    pub(super) async fn delete(&self, name: &str, flags: DeleteFlags) -> Result<(), CliError> {
        let (name, kept) = match find(&self.database, name).await {
            Ok(repository) => {
                if repository.origin == Origin::Imported {
                    return Err(HostingError::Imported(repository.name).into());
                }
                confirm(&repository.name, &flags).await?;
                let _drained = self.drain(&repository, flags.force).await?;
                self.storage.delete(&repository).await?;
                warnings::orphaned_endpoints(&self.database, &repository.name).await?;
                (repository.name, self.find_deleted(&repository.repository_id.to_string()).await?)
            }
            Err(unknown) => {
                let kept = self.find_deleted(name).await?;
                let name = kept.first().filter(|_| flags.purge).ok_or(unknown)?.name.clone();
                confirm(&name, &flags).await?;
                (name, kept)
            }
        };
        if flags.purge {
            for deleted in &kept {
                self.storage.purge(deleted).await?;
            }
        }
        let purge_after = kept.first().filter(|_| !flags.purge).map(|deleted| deleted.purge_after);
        let result = serde_json::json!({ "name": name, "state": "deleted", "purge_after": purge_after });
        self.out.one(&result, || match purge_after {
            Some(_) => format!(
                "Deleted repository {name}.\nRestore it within {TRASH_DAYS} days with: surehook repo undelete {name}"
            ),
            None => format!("Deleted repository {name} permanently."),
        })
    }

    pub(super) async fn undelete(&self, name: &str, new_name: Option<&str>) -> Result<(), CliError> {
        let Some(deleted) = self.find_deleted(name).await?.into_iter().next() else {
            return Err(CliError::new(
                format!("There is no deleted repository {name} to restore."),
                format!("Deleted repositories are kept for {TRASH_DAYS} days. List them with: surehook repo trash"),
            ));
        };
        let new_name = parse_name(new_name.unwrap_or(&deleted.name))?;
        self.storage.undelete(&deleted, &new_name).await.map_err(|error| match error {
            LifecycleError::Hosting(HostingError::NameTaken(taken)) => CliError::new(
                format!("Another repository is named {taken}."),
                format!("Restore this one under a new name: surehook repo undelete {name} --name NEW_NAME"),
            ),
            error => error.into(),
        })?;
        warnings::renamed(&self.database, &deleted.name, new_name.as_str()).await?;
        self.out.one(&details(&self.database, new_name.as_str()).await?, || format!("Restored repository {new_name}."))
    }

    async fn drain(&self, repository: &Repository, force: bool) -> Result<Drained, CliError> {
        let running = if force { RunningPushes::Abandon } else { RunningPushes::Await };
        let drained = self.storage.drain(repository, running).await?;
        if let Some(reason) = &drained.uncaptured {
            let reason = crate::telemetry::terminal::escape(reason);
            eprintln!("warning: the last pushes to {} may not have been recorded: {reason}", repository.name);
        }
        Ok(drained)
    }

    /// The deleted repositories with this name or id, the most recent first.
    async fn find_deleted(&self, key: &str) -> Result<Vec<Deleted>, CliError> {
        let key = key.strip_suffix(".git").unwrap_or(key);
        let mut deleted = lifecycle::list_deleted(&self.database).await?;
        deleted.retain(|deleted| deleted.name == key || key.parse() == Ok(deleted.repository_id));
        Ok(deleted)
    }
}

pub(super) async fn list_deleted(database: &Database, out: Out) -> Result<(), CliError> {
    let all = lifecycle::list_deleted(database).await?;
    let now = database_time(database).await?;
    out.list(&all, "There are no deleted repositories to restore.", || {
        let mut table = table(&["NAME", "ID", "DELETED", "KEPT UNTIL"]);
        for Deleted { name, repository_id, deleted_at, purge_after, .. } in &all {
            table.add_row([name.clone(), repository_id.to_string(), when(*deleted_at, now), when(*purge_after, now)]);
        }
        table
    })
}

/// On a terminal the name must be typed. Scripts are not asked.
async fn confirm(name: &str, flags: &DeleteFlags) -> Result<(), CliError> {
    if flags.yes || !std::io::stdin().is_terminal() {
        return Ok(());
    }
    let effect = if flags.purge { "This cannot be undone".into() } else { format!("It is kept for {TRASH_DAYS} days") };
    eprint!("Delete {name}? {effect}. Type its name to confirm: ");
    let typed = ask(|| Ok(std::io::stdin().lock().lines().next().and_then(Result::ok))).await?;
    if typed.is_some_and(|typed| typed.trim() == name) {
        Ok(())
    } else {
        Err(CliError::new("Nothing was deleted.", "Type the name, or pass --yes."))
    }
}

impl From<LifecycleError> for CliError {
    fn from(error: LifecycleError) -> Self {
        let advice = match error {
            LifecycleError::Hosting(error) => return error.into(),
            LifecycleError::Head(SetHeadError::Missing { branch, existing }) => {
                return Self::unknown_name("branch", &branch, &existing, "git ls-remote --heads URL");
            }
            LifecycleError::Head(SetHeadError::Invalid(_)) => "For example: --default-branch main",
            LifecycleError::Head(SetHeadError::Io(_)) => "Run this as the owner of the repository or as root.",
            LifecycleError::Busy(_) => {
                "Nothing was changed; try again. `repo delete` and `repo detach` skip the wait with --force."
            }
            LifecycleError::LayoutBusy | LifecycleError::Capture { .. } => "Nothing was changed; try again.",
            LifecycleError::Changed(_) => "Check its state with: surehook repo list",
            LifecycleError::FilesMissing(_) => "Recover them from a backup made while the repository was active.",
        };
        Self::new(format!("{}.", error_chain(&error)), advice)
    }
}
