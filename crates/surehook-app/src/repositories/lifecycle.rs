//! Renames, deletes and restores repositories, and resumes held ones.

mod confirmation;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_capture::repository::hosted::{Drained, HostingError, LifecycleError, RunningPushes, Storage, TRASH_DAYS};
use surehook_core::model::message::Warning;
use surehook_store::forges::remotes;
use surehook_store::repositories::lifecycle::{self, Deleted};
use surehook_store::repositories::{self, Origin, Repository, RepositoryState};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::confirmation::{
    ConfirmRepository, ConfirmationPreview, ConfirmedRepository, ConfirmedState, ConfirmedUpdate, confirm,
    confirm_gone, preview_confirmation,
};
use super::{
    RepositoryDetails, TrashedRepository, find, gained_by_rename, lost, lost_by_rename, orphaned_endpoints, parse_name,
    show, without_suffix,
};
use crate::{App, AppError, WithWarnings};

/// Options for deleting a hosted repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DeleteRepository {
    /// Erase its files now. Also applies to a repository that is already in the trash. A name that is both in use and
    /// in the trash needs `expected_id`.
    #[serde(default)]
    pub purge: bool,
    /// Do not wait for running pushes, and purge even if some updates are not recorded. Their webhooks may be lost.
    #[serde(default)]
    pub force: bool,
    /// Fail unless the name still refers to this repository.
    pub expected_id: Option<Uuid>,
}

/// The repository that a deletion would affect.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletionPreview {
    /// Pass this as `expected_id`.
    pub repository_id: Uuid,
    pub name: String,
}

/// The result of deleting a repository.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeletedRepository {
    pub name: String,
    /// Always `deleted`.
    pub(crate) state: String,
    /// It can be restored until this time. Null if its files are gone.
    pub purge_after: Option<Timestamp>,
}

/// Renames a repository. It keeps its id, endpoints and token grants.
pub async fn rename(app: &App, name: &str, new_name: &str) -> Result<WithWarnings<RepositoryDetails>, AppError> {
    let repository = find(app, name).await?;
    let new_name = parse_name(new_name)?;
    require_unmanaged(app, repository.repository_id).await?;
    let storage = app.open_storage().await?;
    let details = json!({ "new_name": new_name.as_str() });
    let gained = gained_by_rename(app, &repository.name, new_name.as_str()).await?;
    app.audited("repository.rename", &repository.name, details, storage.rename(&repository, &new_name)).await?;
    let mut warnings = lost_by_rename(app, &repository.name, new_name.as_str()).await?;
    warnings.extend(gained);
    warnings.extend(orphaned_endpoints(app, new_name.as_str()).await?);
    Ok(WithWarnings { value: show(app, new_name.as_str()).await?, warnings })
}

/// Identifies the repository that [`delete`] would affect, so that the user can confirm it.
pub async fn preview_deletion(app: &App, name: &str, purge: bool) -> Result<DeletionPreview, AppError> {
    let (target, live) = deletion_target(app, name, purge).await?;
    if purge && let Some(live) = &live {
        refuse_ambiguous_name(app, live).await?;
    }
    Ok(target)
}

/// Moves a repository to the trash, or purges it. Its recorded events are still delivered. Unless it is a mirror, the
/// token grants for its exact name end.
pub async fn delete(
    app: &App,
    name: &str,
    request: DeleteRepository,
) -> Result<WithWarnings<DeletedRepository>, AppError> {
    // Boxed, because a forge's listing reaches this through many frames, and each would hold copies of the future.
    let change = Box::pin(trash_or_purge(app, name, &request));
    app.audited("repository.delete", without_suffix(name), json!(request), change).await
}

async fn trash_or_purge(
    app: &App,
    name: &str,
    request: &DeleteRepository,
) -> Result<WithWarnings<DeletedRepository>, AppError> {
    let (target, live) = deletion_target(app, name, request.purge).await?;
    if request.expected_id.is_some_and(|id| id != target.repository_id) {
        return Err(AppError::conflict(format!("{name} now refers to another repository. Nothing was deleted.")));
    }
    let mut warnings = Vec::new();
    let trashed = match live {
        Some(repository) => {
            if request.purge && request.expected_id.is_none() {
                refuse_ambiguous_name(app, &repository).await?;
            }
            require_unmanaged(app, repository.repository_id).await?;
            if !lost::delete_row(app, &repository, &mut warnings).await? {
                move_to_trash(&app.open_storage().await?, &repository, request, &mut warnings).await?;
            }
            warnings.extend(orphaned_endpoints(app, &repository.name).await?);
            find_trashed(app, &repository.repository_id.to_string()).await?
        }
        None => find_trashed(app, name).await?,
    };
    if request.purge {
        for deleted in &trashed {
            if !lost::purge_row(app, deleted).await? {
                app.open_storage().await?.purge(deleted).await?;
            }
        }
    }
    let purge_after = trashed.first().filter(|_| !request.purge).map(|deleted| deleted.purge_after);
    let state = RepositoryState::Deleted.as_str().to_owned();
    Ok(WithWarnings { value: DeletedRepository { name: target.name, state, purge_after }, warnings })
}

async fn move_to_trash(
    storage: &Storage,
    repository: &Repository,
    request: &DeleteRepository,
    warnings: &mut Vec<Warning>,
) -> Result<(), AppError> {
    let name = &repository.name;
    let drained = drain(storage, repository, request.force, warnings).await?;
    // The trash keeps uncaptured updates for an undelete. A purge would erase the only record of them.
    if let Some(reason) = drained.uncaptured.as_ref().filter(|_| request.purge && !request.force) {
        return Err(AppError::conflict(format!(
            "The last pushes to {name} may not have been recorded: {reason}. Nothing was deleted."
        ))
        .hint("Fix that, delete it without --purge, or add --force to lose their webhooks."));
    }
    Ok(storage.delete(repository).await?)
}

/// Lists the deleted repositories that can be restored, the most recent first.
pub async fn list_trash(app: &App) -> Result<Vec<TrashedRepository>, AppError> {
    Ok(lifecycle::list_deleted(&app.database).await?.into_iter().map(TrashedRepository::from).collect())
}

/// Restores a deleted repository with its token grants. A name selects its most recent deletion.
pub async fn undelete(
    app: &App,
    name_or_id: &str,
    new_name: Option<&str>,
) -> Result<WithWarnings<RepositoryDetails>, AppError> {
    let Some(deleted) = find_trashed(app, name_or_id).await?.into_iter().next() else {
        return Err(AppError::not_found(format!("There is no deleted repository {name_or_id} to restore.")).hint(
            format!("Deleted repositories are kept for {TRASH_DAYS} days. List them with: surehook repo trash"),
        ));
    };
    let new_name = parse_name(new_name.unwrap_or(&deleted.name))?;
    let gained = gained_by_rename(app, &deleted.name, new_name.as_str()).await?;
    let change = async {
        app.open_storage().await?.undelete(&deleted, &new_name).await.map_err(|error| match error {
            LifecycleError::Hosting(HostingError::NameTaken(taken)) => {
                AppError::conflict(format!("Another repository is named {taken}."))
                    .hint(format!("Use a new name: surehook repo undelete {name_or_id} --name {taken}-restored"))
            }
            error => error.into(),
        })
    };
    app.audited("repository.undelete", &deleted.name, json!({ "new_name": new_name.as_str() }), change).await?;
    let mut warnings = lost_by_rename(app, &deleted.name, new_name.as_str()).await?;
    warnings.extend(gained);
    Ok(WithWarnings { value: show(app, new_name.as_str()).await?, warnings })
}

/// Blocks pushes and captures the last ones. Adds a warning if some may have been missed.
pub(crate) async fn drain(
    storage: &Storage,
    repository: &Repository,
    force: bool,
    warnings: &mut Vec<Warning>,
) -> Result<Drained, AppError> {
    let running = if force { RunningPushes::Abandon } else { RunningPushes::Await };
    let drained = storage.drain(repository, running).await?;
    if let Some(reason) = &drained.uncaptured {
        warnings.push(format!("the last pushes to {} may not have been recorded: {reason}", repository.name).into());
    }
    Ok(drained)
}

/// Also returns the repository's row, unless it is already in the trash.
async fn deletion_target(
    app: &App,
    name: &str,
    purge: bool,
) -> Result<(DeletionPreview, Option<Repository>), AppError> {
    let name = without_suffix(name);
    if let Some(live) = repositories::find_by_name(&app.database, name).await? {
        if live.origin == Origin::Imported {
            return Err(HostingError::Imported(live.name).into());
        }
        return Ok((DeletionPreview { repository_id: live.repository_id, name: live.name.clone() }, Some(live)));
    }
    match find_trashed(app, name).await?.into_iter().next() {
        Some(Deleted { repository_id, name, .. }) if purge => Ok((DeletionPreview { repository_id, name }, None)),
        _ => Err(not_deletable(app, name).await),
    }
}

/// Fails if the name also refers to a repository in the trash, which a purge may have been meant for.
async fn refuse_ambiguous_name(app: &App, live: &Repository) -> Result<(), AppError> {
    let Repository { name, repository_id, .. } = live;
    let Some(deleted) = find_trashed(app, name).await?.into_iter().next() else { return Ok(()) };
    Err(AppError::conflict(format!(
        "{name} refers both to a repository that is in use and to one in the trash. Nothing was deleted."
    ))
    .hint(format!(
        "To erase the one in use, delete it without --purge, and then purge it by its id, {repository_id}. \
         To erase the one in the trash, run: surehook repo delete {} --purge",
        deleted.repository_id
    )))
}

/// Only its exact name deletes a repository that is in use, so a purge by an id from the trash cannot erase a restored one.
async fn not_deletable(app: &App, name_or_id: &str) -> AppError {
    match find(app, name_or_id).await {
        Ok(Repository { name, .. }) => {
            AppError::not_found(format!("{name_or_id} refers to {name}, which can be deleted only by that name."))
                .hint(format!("To delete it, run: surehook repo delete {name}"))
        }
        Err(error) => error,
    }
}

/// The deleted repositories with this name or id, the most recent first.
async fn find_trashed(app: &App, name_or_id: &str) -> Result<Vec<Deleted>, AppError> {
    let key = without_suffix(name_or_id);
    let mut deleted = lifecycle::list_deleted(&app.database).await?;
    deleted.retain(|deleted| deleted.name == key || key.parse() == Ok(deleted.repository_id));
    Ok(deleted)
}

/// Fails if a connection polls the repository, because the next listing would undo a change to it.
pub(crate) async fn require_unmanaged(app: &App, repository_id: Uuid) -> Result<(), AppError> {
    match remotes::find(&app.database.session().await?, repository_id).await? {
        Some(remotes::Remote { forge: Some(forge), stopped: None, repository, .. }) => Err(AppError::conflict(
            format!("The forge connection {forge} manages {}.", repository.name),
        )
        .hint(format!("Change it in the forge, or first leave it out: surehook forge set {forge} --exclude GLOB"))),
        _ => Ok(()),
    }
}
