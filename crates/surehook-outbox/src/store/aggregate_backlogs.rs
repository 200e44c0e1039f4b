//! Reads the undelivered work of several aggregates, for the health of repositories.

use jiff::Timestamp;

use super::{Database, DatabaseError, Plan, read_row};

/// The undelivered work of one aggregate at one endpoint that is not removed.
#[derive(Clone, Debug)]
pub struct AggregateBacklog {
    /// The aggregate.
    pub aggregate_id: String,
    /// The endpoint's name.
    pub endpoint: String,
    /// When the oldest pending delivery was enqueued.
    pub oldest_pending_at: Option<Timestamp>,
    /// Whether a pending delivery has failed at least once.
    pub is_retrying: bool,
    /// Whether a dead letter blocks a lane.
    pub is_blocked: bool,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// Whether the newest of them is also the last delivery that its lane has finished. If the endpoint is unordered,
    /// or the lane is gone: whether nothing has succeeded at the endpoint since.
    pub ends_in_dead_letter: bool,
}

/// Reads at most 2,000 waiting lanes of each endpoint, and prefers those that are blocked or backing off.
const BACKLOGS: &str = "
    WITH waiting AS (
        SELECT head.aggregate_id, e.name AS endpoint, min(head.created_at) AS oldest_pending_at,
               bool_or(l.last_error IS NOT NULL) AS is_retrying, bool_or(l.ready_at = 'infinity') AS is_blocked
          FROM endpoints AS e
         CROSS JOIN LATERAL (
                   SELECT lane_id, done_seq, last_error, ready_at FROM outbox_lanes
                    WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL
                      AND (NOT e.ordered OR ordering_key = ANY ($1::text[]) OR ordering_key LIKE '%/%')
                    ORDER BY ready_at DESC LIMIT 2000) AS l
         CROSS JOIN LATERAL (
                   SELECT aggregate_id, created_at FROM outbox_deliveries
                    WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS head
         WHERE e.state <> 'removed' AND head.aggregate_id = ANY ($1)
         GROUP BY 1, 2
    ), letters AS (
        SELECT aggregate_id, endpoint_id, count(*) AS dead_letters, max(failed_at) AS failed_at,
               (array_agg(lane_id ORDER BY failed_at DESC, seq DESC))[1] AS lane_id,
               (array_agg(seq ORDER BY failed_at DESC, seq DESC))[1] AS seq
          FROM outbox_dlq
         WHERE aggregate_id = ANY ($1) AND state = 'dead'
         GROUP BY 1, 2
    ), dead AS (
        SELECT q.aggregate_id, e.name AS endpoint, q.dead_letters,
               coalesce((SELECT done_seq <= q.seq FROM outbox_lanes WHERE e.ordered AND lane_id = q.lane_id ORDER BY turn DESC LIMIT 1),
                        (SELECT last_success_at < q.failed_at FROM endpoint_successes WHERE endpoint_id = q.endpoint_id),
                        true) AS ends_in_dead_letter
          FROM letters AS q JOIN endpoints AS e USING (endpoint_id)
         WHERE e.state <> 'removed'
    )
    SELECT aggregate_id, endpoint, min(oldest_pending_at) AS oldest_pending_at, bool_or(is_retrying) AS is_retrying,
           bool_or(is_blocked) AS is_blocked, sum(dead_letters)::bigint AS dead_letters,
           bool_or(ends_in_dead_letter) AS ends_in_dead_letter
      FROM (SELECT aggregate_id, endpoint, oldest_pending_at, is_retrying, is_blocked, 0 AS dead_letters,
                   false AS ends_in_dead_letter
              FROM waiting
             UNION ALL
            SELECT aggregate_id, endpoint, NULL, false, false, dead_letters, ends_in_dead_letter FROM dead) AS both_kinds
     GROUP BY 1, 2
     ORDER BY 1, 2";

/// Reads them in one statement. An ordering key must be the aggregate's id, or contain a slash as that of a relayed event does.
pub async fn aggregate_backlogs(
    database: &Database,
    aggregate_ids: &[String],
) -> Result<Vec<AggregateBacklog>, DatabaseError> {
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => AggregateBacklog {
            aggregate_id, endpoint, oldest_pending_at, is_retrying, is_blocked, dead_letters, ends_in_dead_letter,
        }))
    };
    Plan::Indexed.query(database, BACKLOGS, &[&aggregate_ids]).await?.iter().map(read).collect()
}
