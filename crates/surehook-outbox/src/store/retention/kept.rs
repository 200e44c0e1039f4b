//! Finds the rows that retention has kept, so that the product can keep its own facts about them.

/// A subquery with the stored events.
pub const STORED_EVENTS: &str = "(SELECT event_id, created_at, payload FROM outbox_events)";

/// A query for the first pending delivery in each lane of the endpoints that expect builds. `LIMIT 1` keeps it one
/// lookup for each lane.
pub const HEADS_AWAITING_BUILDS: &str = "SELECT head.aggregate_id, head.event_created_at
      FROM endpoints AS p
      JOIN outbox_lanes AS l ON l.endpoint_id = p.endpoint_id AND l.ready_at IS NOT NULL
     CROSS JOIN LATERAL (SELECT aggregate_id, event_created_at FROM outbox_deliveries
                          WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS head
     WHERE p.expect_status IS NOT NULL";

/// A subquery with the dead letters whose replay would need a build.
pub const LETTERS_AWAITING_BUILDS: &str = "(SELECT q.aggregate_id, q.event_id, q.event_created_at
      FROM endpoints AS p JOIN outbox_dlq AS q ON q.endpoint_id = p.endpoint_id
     WHERE p.expect_status IS NOT NULL AND NOT q.is_outdated AND outbox_is_repository_event(q.event_type))";
