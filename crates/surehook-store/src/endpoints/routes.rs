//! Queries that relate repositories to the endpoints that receive their pushes.

use std::collections::HashMap;

use surehook_core::model::endpoints::filter::REVIEW_PREFIXES;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_outbox::store::endpoints::endpoint_rows::in_scope;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// Whether an endpoint with this `aggregate_id` can receive the events of a repository.
pub async fn is_repository_scope(client: &impl Sql, aggregate_id: Option<&str>) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_REPOSITORY_SCOPE = "
        SELECT $1::text IS NULL OR EXISTS (SELECT FROM repositories WHERE repository_id::text = $1)"
    );
    client.fetch_value(&CHECK_REPOSITORY_SCOPE, &[&aggregate_id]).await
}

/// The endpoints whose scopes include a repository, whatever their event types. Ordered by name.
pub async fn endpoints_of(client: &impl Sql, repository_id: Uuid) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(READ_REPOSITORY_NAME = "SELECT name FROM repositories WHERE repository_id = $1");
    let name: String = client.fetch_value(&READ_REPOSITORY_NAME, &[&repository_id]).await?;
    Ok(in_scope(client, &repository_id.to_string(), &name).await?.into_iter().map(|(id, _)| id).collect())
}

/// Whether there is a repository that is neither deleted nor detached.
pub async fn has_repositories(client: &impl Sql) -> Result<bool, DatabaseError> {
    statement!(
        HAS_REPOSITORIES = "SELECT EXISTS (SELECT FROM repositories WHERE state NOT IN ('deleted', 'detached'))"
    );
    client.fetch_value(&HAS_REPOSITORIES, &[]).await
}

/// For each of these endpoints that subscribes to a repository with refs of reviews, one such ref of each namespace.
pub async fn review_refs_in_scope(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
) -> Result<HashMap<Uuid, Vec<String>>, DatabaseError> {
    statement!(LIST_REVIEW_REFS = include_str!("sql/routes_review_refs.sql"));
    let prefixes = REVIEW_PREFIXES.map(str::as_bytes);
    let mut refs = HashMap::<Uuid, Vec<String>>::new();
    for row in client.fetch_all(&LIST_REVIEW_REFS, &[&endpoint_ids, &EVENT_TYPE, &prefixes.as_slice()]).await? {
        let name = String::from_utf8_lossy(row.try_get("ref")?).into_owned();
        refs.entry(row.try_get("endpoint_id")?).or_default().push(name);
    }
    Ok(refs)
}
