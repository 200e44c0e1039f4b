//! Reads what the subjects of problems depend on, and which other subjects are about to have a problem.

use surehook_core::model::alerts::problem::scopes::{Dependencies, Scopes};
use surehook_core::model::alerts::problem::{Kind, Problem, subject_id};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use surehook_store::alerts::receivers;
use uuid::Uuid;

/// The dependencies of these subjects.
pub(crate) async fn read(client: &impl Sql, subjects: &[&str]) -> Result<Scopes, DatabaseError> {
    statement!(READ_DEPENDENCIES = include_str!("scopes_dependencies.sql"));
    let ids = Vec::from_iter(subjects.iter().copied().filter_map(subject_id));
    let mut scopes = Scopes::default();
    if ids.is_empty() {
        return Ok(scopes);
    }
    for row in client.fetch_all(&READ_DEPENDENCIES, &[&ids]).await? {
        scopes.0.insert(row.try_get("id")?, read_row!(row => Dependencies { storage_id, watch_id, host }));
    }
    for receiver in receivers::states(client, &ids).await? {
        scopes.0.insert(receiver.endpoint_id, Dependencies { host: receiver.host, ..Dependencies::default() });
    }
    Ok(scopes)
}

/// The followed repositories and the endpoints that have begun to fail, as tentative problems. The outage of a host
/// reaches them one by one, and its first page can then name them all.
pub(crate) async fn early_failures(client: &impl Sql) -> Result<Vec<Problem>, DatabaseError> {
    statement!(
        LIST_FAILING_REMOTES = "
        SELECT repository_id, r.name, 'remote_' || m.problem AS kind
          FROM remotes AS m JOIN repositories AS r USING (repository_id)
         WHERE m.failures > 0 AND NOT m.paused AND m.connection_id IS NULL ORDER BY repository_id LIMIT 1000"
    );
    let tentative = |kind, id: Uuid, name: String| Problem { is_tentative: true, ..Problem::new(kind, id, name, "") };
    let mut problems = Vec::new();
    for row in client.fetch_all(&LIST_FAILING_REMOTES, &[]).await? {
        if let Some(kind) = row.try_get::<_, Option<&str>>("kind")?.and_then(Kind::parse) {
            problems.push(tentative(kind, row.try_get("repository_id")?, row.try_get("name")?));
        }
    }
    let receivers = receivers::states(client, &[]).await?.into_iter().filter(|receiver| receiver.has_work);
    problems.extend(receivers.map(|receiver| tentative(Kind::CircuitOpen, receiver.endpoint_id, receiver.name)));
    Ok(problems)
}
