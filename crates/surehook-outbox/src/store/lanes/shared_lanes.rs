//! Finds the lanes that got the same id from a lagging sequence, before the database enforced its uniqueness.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};

/// Deletes the lanes that share an id, with their deliveries, of which any can be meant for another endpoint.
/// The events stay, so a backfill can send them.
pub const DELETE_SHARED_LANES: &str = "WITH shared AS (SELECT lane_id FROM outbox_lane_keys WHERE duplicate_rank > 0), \
    letters AS (DELETE FROM outbox_dlq AS t USING shared AS s WHERE t.lane_id = s.lane_id), \
    attempts AS (DELETE FROM outbox_attempts AS t USING shared AS s WHERE t.lane_id = s.lane_id), \
    deliveries AS (DELETE FROM outbox_deliveries AS t USING shared AS s WHERE t.lane_id = s.lane_id) \
    DELETE FROM outbox_lanes AS t USING shared AS s WHERE t.lane_id = s.lane_id;";

/// The names of their endpoints, in order.
pub async fn endpoints_with_shared_lanes(client: &impl Sql) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_AFFECTED_ENDPOINTS = "
        SELECT ARRAY(SELECT DISTINCT (SELECT p.name FROM endpoints AS p WHERE p.endpoint_id = k.endpoint_id)
                       FROM outbox_lane_keys AS k
                      WHERE k.lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lane_keys WHERE duplicate_rank > 0))
                      ORDER BY 1)"
    );
    Ok(client.fetch_one(&LIST_AFFECTED_ENDPOINTS, &[]).await?.try_get(0)?)
}
