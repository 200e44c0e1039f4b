//! Reads what the subjects of alerts depend on.

use surehook_core::model::problem::Kind;
use surehook_core::model::problem::causes::{Causes, Dependencies, subject_id};
use surehook_outbox::internal::receivers;
use surehook_outbox::store::{DatabaseError, Sql};

/// The dependencies of these subjects, and of the followed repositories and endpoints that are failing.
pub async fn read(client: &impl Sql, subjects: &[&str]) -> Result<Causes, DatabaseError> {
    let sql = "
        WITH failing AS (
            SELECT repository_id AS id, 'remote_' || problem AS kind FROM remotes
             WHERE failures > 0 AND NOT paused AND connection_id IS NULL LIMIT 1000
        ), wanted AS (
            SELECT unnest($1::uuid[]) AS id UNION SELECT id FROM failing
        ), found AS (
            SELECT r.repository_id AS id, r.name, r.storage_id, r.watch_id, m.url, m.last_success_at
              FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
            UNION ALL
            SELECT watch_id, '', storage_id, watch_id, NULL, NULL FROM watches
            UNION ALL
            SELECT storage_id, '', storage_id, NULL, NULL, NULL FROM storages
            UNION ALL
            SELECT connection_id, name, NULL, NULL, url, last_success_at FROM forges
        )
        SELECT id, name, storage_id, watch_id, last_success_at, failing.kind,
               lower(coalesce(substring(url FROM '^[a-z+]+://(?:[^/@]*@)?([^/?#]+)'), substring(url FROM '^([^/:]+):'))) AS host
          FROM wanted JOIN found USING (id) LEFT JOIN failing USING (id)";
    let ids = Vec::from_iter(subjects.iter().copied().filter_map(subject_id));
    let mut causes = Causes::default();
    if ids.is_empty() {
        return Ok(causes);
    }
    for row in client.query(sql, &[&ids]).await? {
        let dependencies = Dependencies {
            name: row.try_get("name")?,
            storage_id: row.try_get("storage_id")?,
            watch_id: row.try_get("watch_id")?,
            host: row.try_get("host")?,
            worked_at: row.try_get("last_success_at")?,
            failing_as: row.try_get::<_, Option<&str>>("kind")?.and_then(Kind::parse),
        };
        causes.0.insert(row.try_get("id")?, dependencies);
    }
    for receiver in receivers::states(client, &ids).await?.into_iter().filter(|receiver| receiver.host.is_some()) {
        let dependencies = Dependencies {
            name: receiver.name,
            host: receiver.host,
            worked_at: receiver.last_success_at,
            failing_as: receiver.is_circuit_open.then_some(Kind::CircuitOpen),
            ..Dependencies::default()
        };
        causes.0.insert(receiver.endpoint_id, dependencies);
    }
    Ok(causes)
}
