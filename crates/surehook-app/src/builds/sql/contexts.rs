//! Reads the contexts that were reported for an endpoint's latest builds, whether or not its glob matches them.

use surehook_core::model::builds::unmatched::RecentBuild;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

const BUILDS_MAX: u32 = 300;
/// The most builds that are read besides the unwatched ones.
const WATCHED_MAX: u32 = 20;
const CONTEXTS_PER_BUILD_MAX: u32 = 30;
const PRECEDENTS_MAX: u32 = 10_000;

/// The unwatched ones among an endpoint's latest builds, and a few of the others. Newest first.
pub(crate) async fn recent_builds(client: &impl Sql, endpoint_id: Uuid) -> Result<Vec<RecentBuild>, DatabaseError> {
    statement!(
        LIST_RECENT_BUILDS = include_str!("contexts_recent_builds.sql"),
        BUILDS_MAX,
        CONTEXTS_PER_BUILD_MAX,
        WATCHED_MAX
    );
    let rows = client.fetch_all(&LIST_RECENT_BUILDS, &[&endpoint_id]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => RecentBuild { repository, commit, is_unwatched, contexts, unreadable })))
        .collect()
}

/// The contexts of the precedents of these repositories, each after the name of its repository.
pub(crate) async fn of_precedents(
    client: &impl Sql,
    repositories: &[&str],
) -> Result<Vec<(String, String)>, DatabaseError> {
    statement!(
        LIST_PRECEDENT_CONTEXTS = "
        SELECT DISTINCT r.name, p.context FROM repositories AS r JOIN build_precedents AS p USING (repository_id)
         WHERE r.name = ANY ($1) AND r.state NOT IN ('deleted', 'detached') LIMIT {PRECEDENTS_MAX}",
        PRECEDENTS_MAX
    );
    client.fetch_pairs(&LIST_PRECEDENT_CONTEXTS, &[&repositories]).await
}
