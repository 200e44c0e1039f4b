//! Finds the ids that a lagging sequence has assigned twice, before the database enforced their uniqueness.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, statement};

/// The names of the affected objects, in order.
pub struct DuplicateIds {
    /// Endpoints with a lane whose id another lane has.
    pub endpoints: Vec<String>,
    /// Repositories whose payloads report the number of an older one.
    pub repositories: Vec<String>,
}

pub async fn find(database: &Database) -> Result<DuplicateIds, DatabaseError> {
    statement!(
        LIST_DUPLICATE_REPOSITORIES = "
        SELECT ARRAY(SELECT r.name FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
                      WHERE r.duplicate_rank > 0 AND r.state NOT IN ('deleted', 'detached')
                        AND coalesce(r.forge_id, m.upstream_id, r.detected_forge_id) IS NULL
                      ORDER BY 1)"
    );
    let session = database.session().await?;
    let repositories = session.fetch_value(&LIST_DUPLICATE_REPOSITORIES, &[]).await?;
    Ok(DuplicateIds { endpoints: endpoints_with_shared_lanes(&session).await?, repositories })
}

/// The names of their endpoints, in order.
pub async fn endpoints_with_shared_lanes(client: &impl Sql) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_AFFECTED_ENDPOINTS = "
        SELECT ARRAY(SELECT DISTINCT (SELECT p.name FROM endpoints AS p WHERE p.endpoint_id = k.endpoint_id)
                       FROM outbox_lane_keys AS k
                      WHERE k.lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lane_keys WHERE duplicate_rank > 0))
                      ORDER BY 1)"
    );
    client.fetch_value(&LIST_AFFECTED_ENDPOINTS, &[]).await
}
