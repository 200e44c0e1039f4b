//! Finds the pages on a forge to which a push can link.

use std::collections::HashMap;

use surehook_runtime::Database;
use surehook_store::repositories::identity;
use url::Url;
use uuid::Uuid;

use crate::{App, AppError};

/// The home pages of those repositories that have one.
pub(crate) async fn home_pages(app: &App, repository_ids: &[Uuid]) -> Result<HashMap<Uuid, Url>, AppError> {
    home_pages_in(&app.database, repository_ids).await
}

/// Like [`home_pages`], for a health check.
pub(crate) async fn home_pages_in(
    database: &Database,
    repository_ids: &[Uuid],
) -> Result<HashMap<Uuid, Url>, AppError> {
    if repository_ids.is_empty() {
        return Ok(HashMap::new());
    }
    let pages = identity::home_pages(&database.session().await?, repository_ids).await?;
    Ok(pages.into_iter().filter_map(|(id, url)| Some((id, web_url(&url?)?))).collect())
}

/// The page of a commit, below its repository's home page.
pub(crate) fn commit_url(home_page: impl AsRef<str>, commit: &str) -> String {
    format!("{}/commit/{commit}", home_page.as_ref().trim_end_matches('/'))
}

/// `None` unless it is safe to link to.
pub(crate) fn web_url(text: &str) -> Option<Url> {
    Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"))
}
