//! Finds the replays that arrive after a newer event of their ordering key. A receiver that stores each event's state
//! must ignore those. An unordered endpoint has a lane for each event, so nothing overtakes there.

use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Fragment, Plan, fragment, statement};
use uuid::Uuid;

use super::dead_letters::{DeadLetterSelection, MATCHES_FILTER};

const COUNT_OVERTAKEN: Fragment = fragment!(include_str!("sql/overtaken.sql"));

/// Whether a newer event was delivered, or is queued, ahead of the delivery's latest position.
pub async fn is_overtaken(database: &Database, delivery_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        COUNT_FOR_DELIVERY = COUNT_OVERTAKEN,
        RESENT = "
            SELECT lane_id, event_id, event_created_at, seq AS before_seq FROM outbox_deliveries WHERE delivery_id = $1
             ORDER BY lane_id DESC, seq DESC LIMIT 1",
        SEARCH = "seq DESC"
    );
    let rows = fetch_planned(Plan::Indexed, database, &COUNT_FOR_DELIVERY, &[&delivery_id]).await?;
    Ok(rows.iter().any(|row| row.get::<_, i64>(0) > 0))
}

/// Counts the selected dead letters that would be overtaken if they were replayed now.
pub async fn count_letters(database: &Database, selection: &DeadLetterSelection) -> Result<i64, DatabaseError> {
    // The pending deliveries of a blocked lane wait behind its dead letter. Of one batch, first deliveries are in order.
    statement!(
        COUNT_FOR_LETTERS = COUNT_OVERTAKEN,
        RESENT = "
            SELECT l.lane_id, q.event_id, q.event_created_at,
                   CASE WHEN l.ready_at = 'infinity' THEN l.done_seq ELSE l.last_seq END + 1 AS before_seq
              FROM (SELECT endpoint_id, ordering_key, event_id, event_created_at FROM outbox_dlq
                     WHERE {MATCHES_FILTER}) AS q,
                   LATERAL (SELECT lane_id, ready_at, done_seq, last_seq FROM outbox_lanes
                             WHERE lane_id = (SELECT lane_id FROM outbox_lane_keys
                                               WHERE endpoint_id = q.endpoint_id AND ordering_key = q.ordering_key)
                             ORDER BY turn DESC LIMIT 1) AS l",
        SEARCH = "event_created_at DESC, replay, seq DESC",
        MATCHES_FILTER
    );
    let rows = fetch_planned(Plan::Custom, database, &COUNT_FOR_LETTERS, &selection.unresolved().params()).await?;
    Ok(rows.first().map_or(0, |row| row.get(0)))
}
