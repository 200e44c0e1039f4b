//! Resolves the names in list filters to ids.

use surehook_outbox::store::endpoints;
use surehook_store::repositories::lookup;
use uuid::Uuid;

use crate::{App, AppError};

/// The aggregate that a repository name or an aggregate id selects. Deleted repositories are found too.
pub(crate) async fn aggregate_id(
    app: &App,
    repository: Option<String>,
    aggregate_id: Option<String>,
) -> Result<Option<String>, AppError> {
    let Some(repository) = repository else { return Ok(aggregate_id) };
    if aggregate_id.is_some() {
        return Err(AppError::invalid("Filter by repository or by aggregate, not both."));
    }
    Ok(Some(repository_id(app, &repository).await?.to_string()))
}

/// Like [`aggregate_id`], within the aggregates that the caller may read. `None` selects all.
pub(crate) async fn aggregate_ids(
    app: &App,
    repository: Option<String>,
    id: Option<String>,
) -> Result<Option<Vec<String>>, AppError> {
    Ok(match aggregate_id(app, repository, id).await? {
        Some(id) if is_visible(app, &id) => Some(vec![id]),
        Some(_) => Some(Vec::new()),
        None => app.visible_aggregates().map(<[String]>::to_vec),
    })
}

/// The id of a repository that the caller may read. For an owner token, an unknown repository matches nothing, like a
/// repository of another owner.
pub(crate) async fn repository_id(app: &App, name: &str) -> Result<Uuid, AppError> {
    let name = name.strip_suffix(".git").unwrap_or(name);
    if let Some(id) = find_repository(app, name).await?.filter(|id| is_visible(app, &id.to_string())) {
        return Ok(id);
    }
    if app.actor.owner.is_some() {
        return Ok(Uuid::nil());
    }
    if app.visible_aggregates().is_some() {
        return Err(AppError::not_found(format!("Repository {name} does not exist, or this token cannot read it.")));
    }
    let names: Vec<String> = lookup::repository_names(&app.database).await?.into_iter().map(|(_, name)| name).collect();
    Err(AppError::unknown_name("repository", name, &names, "surehook repo list"))
}

/// Accepts the same names and ids as the `repo` commands, and those of deleted repositories.
async fn find_repository(app: &App, name: &str) -> Result<Option<Uuid>, AppError> {
    if let Some(id) = lookup::repository_id(&app.database, name).await? {
        return Ok(Some(id));
    }
    let found = crate::repositories::find_by_name_or_id(app, name).await?;
    Ok(found.map(|repository| repository.repository_id))
}

pub(crate) fn is_visible(app: &App, aggregate_id: &str) -> bool {
    app.visible_aggregates().is_none_or(|ids| ids.iter().any(|id| id == aggregate_id))
}

/// Except for an administrator, an unknown endpoint matches nothing, like an endpoint that the caller cannot read.
pub(crate) async fn endpoint_id(app: &App, name: Option<String>) -> Result<Option<Uuid>, AppError> {
    let Some(name) = name else { return Ok(None) };
    if app.actor.is_admin {
        return Ok(Some(crate::endpoints::find(app, &name).await?.endpoint_id));
    }
    match endpoints::find(&app.database, &name).await {
        Err(endpoints::EndpointError::NotFound(_)) => Ok(Some(Uuid::nil())),
        found => Ok(Some(found?.endpoint_id)),
    }
}
