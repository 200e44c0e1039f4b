//! Chooses the repositories against which an endpoint's expected status is checked.

use jiff::Timestamp;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use surehook_store::endpoints::scopes::{MATCHES, distinct_scopes};
use uuid::Uuid;

/// A repository in an endpoint's scopes.
pub(crate) struct SampledRepository {
    pub(crate) repository_id: Uuid,
    pub(crate) name: String,
    pub(crate) connection_id: Option<Uuid>,
    pub(crate) is_followed: bool,
    pub(crate) is_paused: bool,
    /// It is a mirror whose files may lack the latest push.
    pub(crate) is_outdated: bool,
    /// The latest time at which any of its refs is known to have changed.
    pub(crate) active_at: Option<Timestamp>,
    pub(crate) is_archived: bool,
    /// Its id in the forge.
    pub(crate) upstream_id: Option<i64>,
    /// The short name, if a forge lists it.
    pub(crate) default_branch: Option<String>,
    /// The home page of a followed repository.
    pub(crate) web_url: Option<String>,
}

/// Up to `limit` repositories, the most recently active first and archived ones last, and the number of all.
/// `only_id` selects one of them.
pub(crate) async fn repositories(
    database: &Database,
    endpoint: &Endpoint,
    only_id: Option<Uuid>,
    limit: i64,
) -> Result<(Vec<SampledRepository>, i64), DatabaseError> {
    statement!(SAMPLE_REPOSITORIES = include_str!("samples.sql"), MATCHES);
    let (_, scopes) = distinct_scopes(&[endpoint]);
    let rows = database.session().await?.fetch_all(&SAMPLE_REPOSITORIES, &[&scopes, &limit, &only_id]).await?;
    let mut found = Vec::new();
    let mut total: i64 = 0;
    for row in &rows {
        total = row.try_get("total")?;
        found.push(read_row!(row => SampledRepository {
            repository_id, name, connection_id, is_followed, is_paused, is_outdated, active_at, is_archived,
            upstream_id, default_branch, web_url,
        }));
    }
    Ok((found, total))
}
