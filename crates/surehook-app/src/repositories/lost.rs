//! Restores and deletes repositories whose files this process cannot reach.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use serde_json::json;
use surehook_capture::capture::storage::read_id;
use surehook_capture::repository::hosted::{TRASH_DAYS, find_copy};
use surehook_core::model::message::Warning;
use surehook_store::forges::remotes;
use surehook_store::installation::storages;
use surehook_store::repositories::lifecycle::{self, Deleted};
use surehook_store::repositories::{self, Origin, Repository};
use uuid::Uuid;

use super::{RepositoryDetails, find, show};
use crate::installation::backup;
use crate::{App, AppError, WithWarnings};

/// Where the files of a repository are, as seen from this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whereabouts {
    /// In this process's data directory.
    Here,
    /// With a running server, or in another directory on this machine.
    Elsewhere,
    /// No server has them.
    Lost,
}

pub(super) async fn locate(app: &App, storage_id: Uuid) -> Result<Whereabouts, AppError> {
    let is_at = |root: &Path| read_id(root).ok().flatten() == Some(storage_id);
    if app.storage_root().is_ok_and(|root| is_at(&root)) {
        return Ok(Whereabouts::Here);
    }
    let exists = storages::list(&app.database).await?.iter().any(|storage| {
        storage.storage_id == storage_id && (storage.is_served() || is_at(Path::new(OsStr::from_bytes(&storage.root))))
    });
    Ok(if exists { Whereabouts::Elsewhere } else { Whereabouts::Lost })
}

/// Deletes a repository in the database alone, if it is lost or a mirror on another server. Returns whether it did.
pub(super) async fn delete_row(
    app: &App,
    repository: &Repository,
    warnings: &mut Vec<Warning>,
) -> Result<bool, AppError> {
    let database = &app.database;
    let id = repository.repository_id;
    let is_mirror = remotes::is_mirror(&database.session().await?, id).await?;
    match locate(app, repository.storage_id).await? {
        Whereabouts::Here => return Ok(false),
        Whereabouts::Elsewhere if !is_mirror => return Ok(false),
        Whereabouts::Elsewhere | Whereabouts::Lost => {}
    }
    repositories::mark_deleting(database, id).await?;
    if is_mirror {
        lifecycle::schedule_purge(database, id, TRASH_DAYS).await?;
    } else {
        warnings
            .push(format!("no server has the files of {}, so they were not moved or erased", repository.name).into());
    }
    repositories::mark_deleted(database, id).await?;
    Ok(true)
}

/// Like [`delete_row`], for a purge. The server of a mirror erases its files at its next maintenance.
pub(super) async fn purge_row(app: &App, deleted: &Deleted) -> Result<bool, AppError> {
    let whereabouts = locate(app, deleted.storage_id).await?;
    let session = app.database.session().await?;
    match whereabouts {
        Whereabouts::Lost => lifecycle::mark_purged(&session, deleted).await.map(drop)?,
        Whereabouts::Elsewhere if remotes::is_mirror(&session, deleted.repository_id).await? => {
            lifecycle::expire(&session, deleted).await?;
        }
        Whereabouts::Here | Whereabouts::Elsewhere => return Ok(false),
    }
    Ok(true)
}

/// The names of the hosted repositories whose storage was forgotten.
pub async fn list(app: &App) -> Result<Vec<String>, AppError> {
    Ok(storages::lost_repositories(&app.database).await?)
}

/// Replaces a lost repository with an empty one, to which its history can be pushed again.
pub async fn recreate(app: &App, name: &str) -> Result<WithWarnings<RepositoryDetails>, AppError> {
    restore(app, name, None).await
}

/// Replaces a lost hosted repository with its copy in `backup`, or with an empty one. Sends no webhooks.
pub async fn restore(
    app: &App,
    name: &str,
    backup: Option<&Path>,
) -> Result<WithWarnings<RepositoryDetails>, AppError> {
    let lost = find(app, name).await?;
    let name = &lost.name;
    if lost.origin == Origin::Imported {
        return Err(AppError::conflict(format!("{name} is watched, and surehook has no copy of it."))
            .hint("Restore its directory, then import it again."));
    }
    if remotes::is_mirror(&app.database.session().await?, lost.repository_id).await? {
        return Err(AppError::conflict(format!("{name} is followed, so a server clones it again by itself."))
            .hint(format!("To do that now: surehook repo fetch {name}")));
    }
    if locate(app, lost.storage_id).await? != Whereabouts::Here && !list(app).await?.contains(name) {
        return Err(AppError::conflict(format!("{name} is in a storage that may still exist."))
            .hint(format!("If it is lost for good, first run: surehook storage forget {}", lost.storage_id)));
    }
    let copy = match backup {
        Some(backup) => Some(copy_in(backup, &lost).await?),
        None => None,
    };
    let storage = app.open_storage().await?;
    let details = json!({ "backup": backup.map(Path::to_string_lossy) });
    app.audited("repository.restore", name, details, storage.restore(&lost, copy.as_deref())).await?;
    app.wake_workers().await;
    let missing = if backup.is_some() { "lacks what was pushed after the backup" } else { "is empty" };
    let warning = format!("{name} {missing}; push its branches and tags again from an up-to-date clone");
    Ok(WithWarnings { value: show(app, name).await?, warnings: vec![warning.into()] })
}

async fn copy_in(backup: &Path, lost: &Repository) -> Result<PathBuf, AppError> {
    let root = backup::repositories_in(backup)?;
    let repository = lost.clone();
    let found = surehook_core::blocking::run(move || find_copy(&root, &repository)).await.flatten();
    let found = found.map_err(|error| AppError::unavailable(format!("Cannot read {}: {error}.", backup.display())))?;
    found.ok_or_else(|| {
        AppError::not_found(format!("The backup in {} does not contain {}.", backup.display(), lost.name))
            .hint("Use another backup, or omit --from and push the repository again.")
    })
}
