//! Chooses and locks the held lanes of one step, and stores their new ends.

use std::time::Duration;

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::Job;
use crate::store::routing::is_unreadable;
use crate::store::session::Params;
use crate::store::{DatabaseError, Transaction, column, read_row};

/// The number of attempts to lock the job's current lane, and the delay between attempts. Switching lanes would lose
/// the cursor, and the later rescan would block that lane's producers.
const LOCK_RETRIES: (u32, Duration) = (100, Duration::from_millis(10));

/// Lanes share a step only if they have at most this many events together, missing or not. The producers of all of them
/// wait while it scans those events.
const SHARED_EVENTS_MAX: i64 = 500;

/// A lane, locked.
pub(super) struct Lane {
    pub(super) lane_id: i64,
    pub(super) ordering_key: String,
    pub(super) last_seq: i64,
    pub(super) held_since: Timestamp,
}

/// What a step has done to a locked lane.
pub(super) struct LaneEnd {
    pub(super) lane_id: i64,
    /// The number of appended deliveries.
    pub(super) added: i64,
    /// `None` releases the lane.
    pub(super) held_since: Option<Timestamp>,
}

impl Lane {
    pub(super) fn from_row(row: &Row) -> Result<Self, DatabaseError> {
        Ok(read_row!(row => Lane { lane_id, ordering_key, last_seq, held_since }))
    }
}

/// Locks a held lane, preferring the current one (`at`). Blocks on a producer only if all held lanes are locked.
pub(super) async fn lock_first(
    transaction: &Transaction<'_>,
    endpoint_id: Option<Uuid>,
    at: Option<i64>,
) -> Result<Option<Lane>, DatabaseError> {
    // An equality would allow a scan of all lanes by id, which passes every lane that is already released.
    const HELD: &str = "SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                         WHERE endpoint_id BETWEEN $1 AND $1 AND held_since IS NOT NULL
                         ORDER BY endpoint_id, lane_id LIMIT 1 FOR UPDATE";
    const THIS: &str = "SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                         WHERE endpoint_id = $1 AND lane_id = $2 AND held_since IS NOT NULL FOR UPDATE SKIP LOCKED";
    for _ in 0..at.map_or(0, |_| LOCK_RETRIES.0) {
        if let Some(row) = transaction.query_opt(THIS, &[&endpoint_id, &at]).await? {
            return Lane::from_row(&row).map(Some);
        }
        tokio::time::sleep(LOCK_RETRIES.1).await;
    }
    let mut row = transaction.query_opt(&format!("{HELD} SKIP LOCKED"), &[&endpoint_id]).await?;
    if row.is_none() {
        row = transaction.query_opt(HELD, &[&endpoint_id]).await?;
    }
    row.as_ref().map(Lane::from_row).transpose()
}

/// `overflow` is the lane in which the events from time `$4` exceed `$3`. The scan stops there.
const FOLLOWING: &str = "
    WITH candidates AS MATERIALIZED (
        SELECT lane_id, ordering_key, least($4::timestamptz, held_since) AS since FROM outbox_lanes
         WHERE (endpoint_id, lane_id) >= ($1::uuid, $2::bigint) AND endpoint_id <= $1 AND held_since IS NOT NULL
         ORDER BY endpoint_id, lane_id LIMIT $3::bigint
    ), overflow AS MATERIALIZED (
        SELECT c.lane_id FROM (SELECT lane_id, ordering_key, since FROM candidates ORDER BY lane_id) AS c
         CROSS JOIN LATERAL (
                   SELECT FROM outbox_events AS e
                    WHERE e.aggregate_id = c.ordering_key AND e.created_at BETWEEN c.since AND now()
                   UNION ALL
                   SELECT FROM outbox_events AS e
                    WHERE e.ordering_key = c.ordering_key AND e.ordering_key <> e.aggregate_id
                      AND e.created_at BETWEEN c.since AND now()
                   OFFSET 0) AS e
         ORDER BY c.lane_id OFFSET $3 LIMIT 1
    )
    SELECT l.lane_id, l.ordering_key, l.last_seq, l.held_since FROM candidates AS c
     CROSS JOIN LATERAL (SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                          WHERE endpoint_id = $1 AND lane_id = c.lane_id AND held_since IS NOT NULL
                            FOR UPDATE SKIP LOCKED) AS l
     WHERE c.lane_id > $2 AND (c.lane_id < (SELECT lane_id FROM overflow)) IS NOT FALSE
     ORDER BY c.lane_id";

/// Locks the short lanes that can share a step with `first`: together they have no more events than the job may send
/// in a second. It never waits for a producer.
pub(super) async fn lock_following(
    transaction: &Transaction<'_>,
    job: &Job,
    first: &Lane,
) -> Result<Vec<Lane>, DatabaseError> {
    let events_max = i64::from(job.rate).min(SHARED_EVENTS_MAX);
    let params: Params<'_> = &[&job.endpoint_id, &first.lane_id, &events_max, &job.since];
    transaction.query(FOLLOWING, params).await?.iter().map(Lane::from_row).collect()
}

/// `holders` skips from one endpoint to the next, so that the lanes of a running backfill are not read. It yields them
/// in order, and only until a lane is found.
const WITHOUT_JOB: &str = "
    WITH RECURSIVE holders (endpoint_id) AS (
        SELECT $3::uuid
        UNION ALL
        SELECT (SELECT l.endpoint_id FROM outbox_lanes AS l WHERE l.held_since IS NOT NULL AND l.endpoint_id > h.endpoint_id
                 ORDER BY l.endpoint_id, l.lane_id LIMIT 1)
          FROM holders AS h WHERE h.endpoint_id IS NOT NULL
    )
    SELECT l.lane_id, l.ordering_key, l.last_seq, l.held_since, h.endpoint_id,
           (SELECT p.format FROM endpoints AS p WHERE p.endpoint_id = h.endpoint_id) AS format
      FROM holders AS h
     CROSS JOIN LATERAL (SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                          WHERE endpoint_id BETWEEN h.endpoint_id AND h.endpoint_id AND held_since IS NOT NULL
                          ORDER BY endpoint_id, lane_id LIMIT 1 FOR UPDATE SKIP LOCKED) AS l
     WHERE h.endpoint_id > $3 AND h.endpoint_id <> ALL ($2::uuid[])
       AND (SELECT true FROM outbox_jobs AS j
             WHERE j.kind = 'backfill' AND j.state = 'running' AND j.endpoint_id = h.endpoint_id) IS NULL
       AND ($1::boolean OR (SELECT p.routing FROM endpoints AS p WHERE p.endpoint_id = h.endpoint_id) IS NULL)
     LIMIT 1";

/// Locks the next held lane that has no running backfill and that this process can release, among the endpoints with a
/// higher id than `after`. The row is a [`Lane`] with its `endpoint_id` and `format`.
pub(super) async fn lock_without_job(
    transaction: &Transaction<'_>,
    has_router: bool,
    after: Uuid,
) -> Result<Option<Row>, DatabaseError> {
    let mut unreadable: Vec<Uuid> = Vec::new();
    while let Some(row) = transaction.query_opt(WITHOUT_JOB, &[&has_router, &unreadable, &after]).await? {
        let endpoint_id = row.try_get("endpoint_id")?;
        if !is_unreadable(transaction, Some(endpoint_id)).await? {
            return Ok(Some(row));
        }
        unreadable.push(endpoint_id);
    }
    Ok(None)
}

const MOVE_ENDS: &str = "
    UPDATE outbox_lanes AS l
       SET last_seq = l.last_seq + u.added, held_since = u.held_since,
           ready_at = CASE WHEN u.added > 0 THEN coalesce(l.ready_at, clock_timestamp()) ELSE l.ready_at END
      FROM unnest($1::bigint[], $2::bigint[], $3::timestamptz[]) AS u (lane_id, added, held_since)
     WHERE l.lane_id = u.lane_id";

/// Advances the lanes past their new deliveries, and releases those that are complete.
pub(super) async fn move_ends(transaction: &Transaction<'_>, ends: &[LaneEnd]) -> Result<(), DatabaseError> {
    let lane_ids = column(ends, |end| end.lane_id);
    let added = column(ends, |end| end.added);
    let held_since = column(ends, |end| end.held_since);
    transaction.execute(MOVE_ENDS, &[&lane_ids, &added, &held_since]).await.map(drop)
}
