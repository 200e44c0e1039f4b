//! Queries that relate repositories to the endpoints that receive their pushes.

use surehook_core::model::endpoints::filter::REVIEW_PREFIXES;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_outbox::internal::endpoints::in_scope;
use surehook_outbox::internal::sql::{RunStatement as _, statement};
use surehook_outbox::store::operate::audience;
use surehook_outbox::{DatabaseError, Sql};
use uuid::Uuid;

statement!(READ_REPOSITORY_NAME = "SELECT name FROM repositories WHERE repository_id = $1");

/// Whether an endpoint with this `aggregate_id` can receive the events of a repository.
pub async fn is_repository_scope(client: &impl Sql, aggregate_id: Option<&str>) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_REPOSITORY_SCOPE = "
        SELECT $1::text IS NULL OR EXISTS (SELECT FROM repositories WHERE repository_id::text = $1)"
    );
    Ok(client.fetch_one(&CHECK_REPOSITORY_SCOPE, &[&aggregate_id]).await?.try_get(0)?)
}

/// The endpoints whose scopes include a repository, whatever their event types. Ordered by name.
pub async fn endpoints_of(client: &impl Sql, repository_id: Uuid) -> Result<Vec<Uuid>, DatabaseError> {
    let row = client.fetch_one(&READ_REPOSITORY_NAME, &[&repository_id]).await?;
    let name: String = row.try_get(0)?;
    Ok(in_scope(client, &repository_id.to_string(), &name).await?.into_iter().map(|(id, _)| id).collect())
}

/// The name and routing settings of each native endpoint that subscribes to a repository's pushes.
pub async fn native_endpoints(
    client: &impl Sql,
    repository_id: Uuid,
) -> Result<Vec<(String, Option<String>)>, DatabaseError> {
    let row = client.fetch_one(&READ_REPOSITORY_NAME, &[&repository_id]).await?;
    let name: String = row.try_get(0)?;
    audience::native_endpoints(client, EVENT_TYPE, &repository_id.to_string(), &name).await
}

/// A pull request ref of any repository whose pushes the endpoint subscribes to.
pub async fn review_ref_in_scope(client: &impl Sql, endpoint_id: Uuid) -> Result<Option<String>, DatabaseError> {
    // Few repositories have such a ref, and matching one takes as long as it has endpoints. `OFFSET 0` makes the
    // search for the ref come first.
    statement!(
        FIND_REVIEW_REF = r"
        SELECT r.ref
          FROM (SELECT r.repository_id, r.name, f.ref FROM repositories AS r CROSS JOIN LATERAL (
                       SELECT f.ref FROM unnest($3::bytea[]) AS prefix JOIN repository_refs AS f
                           ON f.repository_id = r.repository_id AND f.ref BETWEEN prefix AND prefix || '\xff'::bytea
                        LIMIT 1) AS f
                 WHERE r.state = 'active' OFFSET 0) AS r
         CROSS JOIN LATERAL outbox_matching_endpoints($2, r.repository_id::text, r.name) AS m
         WHERE m.endpoint_id = $1 LIMIT 1"
    );
    let prefixes = REVIEW_PREFIXES.map(str::as_bytes);
    let row = client.fetch_optional(&FIND_REVIEW_REF, &[&endpoint_id, &EVENT_TYPE, &prefixes.as_slice()]).await?;
    row.map(|row| Ok(String::from_utf8_lossy(row.try_get(0)?).into_owned())).transpose()
}
