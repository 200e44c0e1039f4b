//! Reads what the subjects of problems depend on, and which other subjects are about to have a problem.

use surehook_core::model::alerts::problem::scopes::{Dependencies, Scopes};
use surehook_core::model::alerts::problem::{Kind, Problem, subject_id};
use surehook_outbox::internal::receivers;
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

/// The dependencies of these subjects.
pub async fn read(client: &impl Sql, subjects: &[&str]) -> Result<Scopes, DatabaseError> {
    let sql = "
        WITH found AS (
            SELECT r.repository_id AS id, r.storage_id, r.watch_id, m.url
              FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
            UNION ALL
            SELECT watch_id, storage_id, watch_id, NULL FROM watches
            UNION ALL
            SELECT storage_id, storage_id, NULL, NULL FROM storages
            UNION ALL
            SELECT connection_id, NULL, NULL, url FROM forges
        )
        SELECT id, storage_id, watch_id,
               lower(coalesce(substring(url FROM '^[a-z+]+://(?:[^/@]*@)?([^/?#]+)'), substring(url FROM '^([^/:]+):'))) AS host
          FROM found WHERE id = ANY ($1)";
    let ids = Vec::from_iter(subjects.iter().copied().filter_map(subject_id));
    let mut scopes = Scopes::default();
    if ids.is_empty() {
        return Ok(scopes);
    }
    for row in client.query(sql, &[&ids]).await? {
        let dependencies = Dependencies {
            storage_id: row.try_get("storage_id")?,
            watch_id: row.try_get("watch_id")?,
            host: row.try_get("host")?,
        };
        scopes.0.insert(row.try_get("id")?, dependencies);
    }
    for receiver in receivers::states(client, &ids).await? {
        scopes.0.insert(receiver.endpoint_id, Dependencies { host: receiver.host, ..Dependencies::default() });
    }
    Ok(scopes)
}

/// The followed repositories and the endpoints that have begun to fail, as tentative problems. The outage of a host
/// reaches them one by one, and its first page can then name them all.
pub async fn early_failures(client: &impl Sql) -> Result<Vec<Problem>, DatabaseError> {
    let sql = "
        SELECT repository_id, r.name, 'remote_' || m.problem AS kind FROM remotes AS m JOIN repositories AS r USING (repository_id)
         WHERE m.failures > 0 AND NOT m.paused AND m.connection_id IS NULL ORDER BY repository_id LIMIT 1000";
    let tentative = |kind, id: Uuid, name: String| Problem { is_tentative: true, ..Problem::new(kind, id, name, "") };
    let mut problems = Vec::new();
    for row in client.query(sql, &[]).await? {
        if let Some(kind) = row.try_get::<_, Option<&str>>("kind")?.and_then(Kind::parse) {
            problems.push(tentative(kind, row.try_get("repository_id")?, row.try_get("name")?));
        }
    }
    let receivers = receivers::states(client, &[]).await?.into_iter().filter(|receiver| receiver.has_work);
    problems.extend(receivers.map(|receiver| tentative(Kind::CircuitOpen, receiver.endpoint_id, receiver.name)));
    Ok(problems)
}
