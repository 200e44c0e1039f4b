//! The table `repository_former_names`: the names that repositories had before a rename.

use std::collections::{BTreeMap, HashMap};

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::Repository;

/// The former names of repositories, by their current name.
pub type FormerNames = BTreeMap<String, Vec<String>>;

/// Lists the former names of all repositories that exist.
pub async fn all(client: &impl Sql) -> Result<FormerNames, DatabaseError> {
    statement!(
        LIST_FORMER_NAMES = "
        SELECT r.name, array_agg(f.name ORDER BY f.name)
          FROM repository_former_names AS f JOIN repositories AS r USING (repository_id)
         WHERE r.state NOT IN ('deleted', 'detached') AND f.name <> r.name
         GROUP BY r.name"
    );
    client.fetch_pairs(&LIST_FORMER_NAMES, &[]).await
}

/// The current names of those of these repositories that exist.
pub async fn current(client: &impl Sql, ids: &[Uuid]) -> Result<HashMap<Uuid, String>, DatabaseError> {
    statement!(
        LIST_CURRENT_NAMES = "
        SELECT repository_id, name FROM repositories
         WHERE repository_id = ANY ($1) AND state NOT IN ('deleted', 'detached')"
    );
    client.fetch_pairs(&LIST_CURRENT_NAMES, &[&ids]).await
}

/// Records the name that a repository is losing.
pub(crate) async fn record(client: &impl Sql, repository: &Repository) -> Result<(), DatabaseError> {
    statement!(
        RECORD_FORMER_NAME = "
        INSERT INTO repository_former_names (repository_id, name) VALUES ($1, $2) ON CONFLICT DO NOTHING"
    );
    client.run(&RECORD_FORMER_NAME, &[&repository.repository_id, &repository.name]).await.map(drop)
}
