//! Resolves the names in list filters to ids.

use uuid::Uuid;

use super::{App, AppError};
use crate::store::lookup;

/// The aggregate that a repository name or an aggregate id selects. Deleted repositories are found too.
pub(super) async fn aggregate_id(
    app: &App,
    repository: Option<String>,
    aggregate_id: Option<String>,
) -> Result<Option<String>, AppError> {
    let Some(repository) = repository else { return Ok(aggregate_id) };
    if aggregate_id.is_some() {
        return Err(AppError::invalid("Filter by repository or by aggregate, not both."));
    }
    let name = repository.strip_suffix(".git").unwrap_or(&repository);
    if let Some(id) = lookup::repository_id(&app.database, name).await? {
        return Ok(Some(id.to_string()));
    }
    let names: Vec<String> = lookup::repository_names(&app.database).await?.into_iter().map(|(_, name)| name).collect();
    Err(AppError::unknown_name("repository", name, &names, "surehook repo list"))
}

pub(super) async fn endpoint_id(app: &App, name: Option<String>) -> Result<Option<Uuid>, AppError> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(super::endpoints::find(app, &name).await?.endpoint_id))
}
