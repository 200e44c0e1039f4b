//! Finds the ids that a lagging sequence has assigned twice, before the database enforced their uniqueness.

use surehook_outbox::store::{Database, DatabaseError};

/// Deletes the lanes that share an id, with their deliveries, of which any can be meant for another endpoint.
/// The events stay, so a backfill can send them.
pub const DELETE_SHARED_LANES: &str = "WITH shared AS (SELECT lane_id FROM outbox_lane_keys WHERE duplicate_rank > 0), \
    letters AS (DELETE FROM outbox_dlq AS t USING shared AS s WHERE t.lane_id = s.lane_id), \
    attempts AS (DELETE FROM outbox_attempts AS t USING shared AS s WHERE t.lane_id = s.lane_id), \
    deliveries AS (DELETE FROM outbox_deliveries AS t USING shared AS s WHERE t.lane_id = s.lane_id) \
    DELETE FROM outbox_lanes AS t USING shared AS s WHERE t.lane_id = s.lane_id;";

/// The names of the affected objects, in order.
pub struct DuplicateIds {
    /// Endpoints with a lane whose id another lane has.
    pub endpoints: Vec<String>,
    /// Repositories whose payloads report the number of an older one.
    pub repositories: Vec<String>,
}

pub async fn find(database: &Database) -> Result<DuplicateIds, DatabaseError> {
    let sql = "
        SELECT ARRAY(SELECT DISTINCT (SELECT p.name FROM endpoints AS p WHERE p.endpoint_id = k.endpoint_id)
                       FROM outbox_lane_keys AS k
                      WHERE k.lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lane_keys WHERE duplicate_rank > 0))
                      ORDER BY 1),
               ARRAY(SELECT r.name FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
                      WHERE r.duplicate_rank > 0 AND r.state NOT IN ('deleted', 'detached')
                        AND coalesce(r.forge_id, m.upstream_id, r.detected_forge_id) IS NULL
                      ORDER BY 1)";
    let row = database.session().await?.query_one(sql, &[]).await?;
    Ok(DuplicateIds { endpoints: row.try_get(0)?, repositories: row.try_get(1)? })
}
