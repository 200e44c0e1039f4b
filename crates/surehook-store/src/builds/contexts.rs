//! Reads the contexts that were reported for an endpoint's latest builds, whether or not its glob matches them.

use surehook_core::model::builds::unmatched::RecentBuild;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

const BUILDS_MAX: u32 = 300;
/// The most builds that are read besides the unwatched ones.
const WATCHED_MAX: u32 = 20;
const CONTEXTS_PER_BUILD_MAX: u32 = 30;
const PRECEDENTS_MAX: u32 = 10_000;

/// The unwatched ones among an endpoint's latest builds, and a few of the others. Newest first.
pub async fn recent_builds(client: &impl Sql, endpoint_id: Uuid) -> Result<Vec<RecentBuild>, DatabaseError> {
    let sql = format!(
        "WITH latest AS MATERIALIZED (
             -- The condition on after_sha matches a partial index.
             SELECT repository_id, commit_sha, delivered_at,
                    CASE WHEN coalesce(forge_problem, 'rejected') = 'rejected' THEN forge_error END AS unreadable,
                    (started_at IS NULL AND (forge_problem = 'rejected' OR state = 'dismissed'
                        AND (SELECT reason FROM build_endings AS e WHERE e.event_id = b.event_id AND e.endpoint_id = $1)
                            IN ('no_precedent', 'unknown_precedent'))) IS TRUE AS is_unwatched
               FROM expected_builds AS b WHERE endpoint_id = $1 AND after_sha <> ''
              ORDER BY delivered_at DESC LIMIT {BUILDS_MAX}
         )
         SELECT r.name AS repository, b.commit_sha AS commit, b.is_unwatched, b.unreadable,
                -- A scheduled run does not show that the repository builds its pushes.
                ARRAY(SELECT DISTINCT context FROM commit_statuses AS s
                       WHERE s.repository_id = b.repository_id AND s.sha = b.commit_sha
                         AND (SELECT trigger FROM status_origins WHERE status_id = s.status_id) IS DISTINCT FROM 'unrelated'
                       ORDER BY context LIMIT {CONTEXTS_PER_BUILD_MAX}) AS contexts
           FROM (SELECT repository_id, commit_sha, delivered_at, unreadable, is_unwatched,
                        row_number() OVER (PARTITION BY is_unwatched ORDER BY delivered_at DESC) AS rank
                   FROM latest) AS b
           JOIN repositories AS r USING (repository_id)
          WHERE (b.is_unwatched OR b.rank <= {WATCHED_MAX}) AND r.state NOT IN ('deleted', 'detached')
          ORDER BY b.delivered_at DESC"
    );
    let rows = client.query(&sql, &[&endpoint_id]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => RecentBuild { repository, commit, is_unwatched, contexts, unreadable })))
        .collect()
}

/// The contexts of the precedents of these repositories, each after the name of its repository.
pub async fn of_precedents(client: &impl Sql, repositories: &[&str]) -> Result<Vec<(String, String)>, DatabaseError> {
    let sql = format!(
        "SELECT DISTINCT r.name, p.context FROM repositories AS r JOIN build_precedents AS p USING (repository_id)
          WHERE r.name = ANY ($1) AND r.state NOT IN ('deleted', 'detached') LIMIT {PRECEDENTS_MAX}"
    );
    client.query(&sql, &[&repositories]).await?.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
