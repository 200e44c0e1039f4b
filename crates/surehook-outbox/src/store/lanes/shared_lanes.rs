//! Finds the lanes that got the same id from a lagging sequence, before the database enforced its uniqueness.

/// Deletes the lanes that share an id, with their deliveries, of which any can be meant for another endpoint.
/// The events stay, so a backfill can send them.
pub const DELETE_SHARED_LANES: &str = "WITH shared AS (SELECT lane_id FROM outbox_lane_keys WHERE duplicate_rank > 0), \
    letters AS (DELETE FROM outbox_dlq AS t USING shared AS s WHERE t.lane_id = s.lane_id), \
    attempts AS (DELETE FROM outbox_attempts AS t USING shared AS s WHERE t.lane_id = s.lane_id), \
    deliveries AS (DELETE FROM outbox_deliveries AS t USING shared AS s WHERE t.lane_id = s.lane_id) \
    DELETE FROM outbox_lanes AS t USING shared AS s WHERE t.lane_id = s.lane_id;";
