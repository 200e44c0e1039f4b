//! Tracks the renames after which an endpoint may miss pushes.
//!
//! A rename alone is no problem, because that is how repositories are archived or handed over. It becomes one when the
//! repository is pushed to again, and no other endpoint has taken it on.

use crate::endpoints::endpoint_checks;
use jiff::Timestamp;
use surehook_core::model::forges::name_in;
use surehook_outbox::store::endpoints::endpoint_rows;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use super::Repository;
use crate::endpoints::scopes::PUSH_EVENT_TYPES;

/// The repositories whose pushes one endpoint no longer receives.
pub struct Departure {
    pub endpoint_id: Uuid,
    pub repositories: i64,
    /// The one that was renamed first.
    pub name: String,
    pub former_name: String,
    pub renamed_at: Timestamp,
}

/// Records the endpoints that have deliveries from this repository, and do not cover its new name.
pub(crate) async fn record(client: &impl Sql, repository: &Repository, new_name: &str) -> Result<(), DatabaseError> {
    if repository.last_pushed_at.is_none() || is_transfer(client, repository, new_name).await? {
        return Ok(());
    }
    let former = covering(client, repository, &repository.name).await?;
    let kept = covering(client, repository, new_name).await?;
    let lost = Vec::from_iter(former.iter().copied().filter(|id| !kept.contains(id)));
    if lost.is_empty() {
        return Ok(());
    }
    let lost = endpoint_checks::with_deliveries_of(client, &lost, &repository.repository_id.to_string()).await?;
    insert(client, repository, &lost, &former).await
}

/// Whether the repository leaves the organization of its forge connection. Its former owner then expects no pushes.
async fn is_transfer(client: &impl Sql, repository: &Repository, new_name: &str) -> Result<bool, DatabaseError> {
    statement!(
        FIND_ORGANIZATION = "
        SELECT f.org FROM remotes AS m JOIN forges AS f USING (connection_id) WHERE m.repository_id = $1"
    );
    let Some(row) = client.fetch_optional(&FIND_ORGANIZATION, &[&repository.repository_id]).await? else {
        return Ok(false);
    };
    Ok(name_in(new_name, row.try_get(0)?).is_none())
}

/// Records the endpoints that follow this repository to its new name, in case a new repository takes the old one.
pub async fn record_followers(client: &impl Sql, repository: &Repository, new_name: &str) -> Result<(), DatabaseError> {
    let former = covering(client, repository, &repository.name).await?;
    let mut kept = covering(client, repository, new_name).await?;
    kept.retain(|id| former.contains(id));
    insert(client, repository, &kept, &former).await
}

/// The endpoints that would cover the repository under `name`.
async fn covering(client: &impl Sql, repository: &Repository, name: &str) -> Result<Vec<Uuid>, DatabaseError> {
    let found = endpoint_rows::in_scope(client, &repository.repository_id.to_string(), name).await?;
    Ok(found.into_iter().map(|(id, _)| id).collect())
}

async fn insert(
    client: &impl Sql,
    repository: &Repository,
    endpoint_ids: &[Uuid],
    former: &[Uuid],
) -> Result<(), DatabaseError> {
    statement!(
        INSERT_DEPARTURES = "
        INSERT INTO repository_departures (repository_id, endpoint_id, former_name, former_endpoint_ids)
        SELECT $1::uuid, unnest($2::uuid[]), $3::text, $4::uuid[]
            ON CONFLICT (endpoint_id, repository_id) DO UPDATE
           SET former_name = excluded.former_name, former_endpoint_ids = excluded.former_endpoint_ids,
               renamed_at = excluded.renamed_at"
    );
    client
        .run(&INSERT_DEPARTURES, &[&repository.repository_id, &endpoint_ids, &repository.name, &former])
        .await
        .map(drop)
}

/// Forgets the departures from an endpoint whose scopes an operator has set.
pub async fn forget(client: &impl Sql, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(FORGET_DEPARTURES = "DELETE FROM repository_departures WHERE endpoint_id = $1");
    client.run(&FORGET_DEPARTURES, &[&endpoint_id]).await.map(drop)
}

/// Lists, by endpoint, the departures that were followed by a push and have no successor.
pub async fn with_missed_pushes(client: &impl Sql) -> Result<Vec<Departure>, DatabaseError> {
    statement!(LIST_WITH_MISSED_PUSHES = include_str!("sql/departures_missed_pushes.sql"));
    let rows = client.fetch_all(&LIST_WITH_MISSED_PUSHES, &[&PUSH_EVENT_TYPES.as_slice()]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => Departure { endpoint_id, repositories, name, former_name, renamed_at })))
        .collect()
}
