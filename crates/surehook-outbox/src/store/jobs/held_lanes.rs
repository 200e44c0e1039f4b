//! Chooses and locks the held lanes of one step, and stores their new ends.

use std::time::Duration;

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::Job;
use crate::store::column;
use crate::store::publishing::routing::is_unreadable;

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

/// The columns of a [`Lane`], from the row `l`.
const COLUMNS: &str = "l.lane_id, l.ordering_key, l.last_seq, l.held_since";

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
    statement!(
        LOCK_CURRENT_LANE = "
        SELECT {COLUMNS} FROM outbox_lanes AS l
         WHERE endpoint_id = $1 AND lane_id = $2 AND held_since IS NOT NULL FOR UPDATE SKIP LOCKED",
        COLUMNS
    );
    for _ in 0..at.map_or(0, |_| LOCK_RETRIES.0) {
        if let Some(row) = transaction.fetch_optional(&LOCK_CURRENT_LANE, &[&endpoint_id, &at]).await? {
            return Lane::from_row(&row).map(Some);
        }
        tokio::time::sleep(LOCK_RETRIES.1).await;
    }
    // BETWEEN selects the index `outbox_lanes_held`. An equality would allow a scan of all lanes by id, which passes
    // every lane that is already released.
    const FIRST_HELD: &str = "
        SELECT {COLUMNS} FROM outbox_lanes AS l
         WHERE endpoint_id BETWEEN $1 AND $1 AND held_since IS NOT NULL
         ORDER BY endpoint_id, lane_id LIMIT 1 FOR UPDATE {IF_LOCKED}";
    statement!(LOCK_FREE_LANE = FIRST_HELD, COLUMNS, IF_LOCKED = "SKIP LOCKED");
    statement!(WAIT_FOR_LANE = FIRST_HELD, COLUMNS, IF_LOCKED = "");
    let mut row = transaction.fetch_optional(&LOCK_FREE_LANE, &[&endpoint_id]).await?;
    if row.is_none() {
        row = transaction.fetch_optional(&WAIT_FOR_LANE, &[&endpoint_id]).await?;
    }
    row.as_ref().map(Lane::from_row).transpose()
}

/// Locks the short lanes that can share a step with `first`: together they have no more events than the job may send
/// in a second. It never waits for a producer.
pub(super) async fn lock_following(
    transaction: &Transaction<'_>,
    job: &Job,
    first: &Lane,
) -> Result<Vec<Lane>, DatabaseError> {
    let events_max = i64::from(job.rate).min(SHARED_EVENTS_MAX);
    let params: Params<'_> = &[&job.endpoint_id, &first.lane_id, &events_max, &job.since];
    statement!(LOCK_FOLLOWING = include_str!("sql/held_lanes_lock_following.sql"), COLUMNS);
    transaction.fetch_all(&LOCK_FOLLOWING, params).await?.iter().map(Lane::from_row).collect()
}

/// Locks the next held lane that has no running backfill and that this process can release, among the endpoints with a
/// higher id than `after`. The row is a [`Lane`] with its `endpoint_id` and `format`.
pub(super) async fn lock_without_job(
    transaction: &Transaction<'_>,
    has_router: bool,
    after: Uuid,
) -> Result<Option<Row>, DatabaseError> {
    let mut unreadable: Vec<Uuid> = Vec::new();
    statement!(LOCK_WITHOUT_JOB = include_str!("sql/held_lanes_lock_without_job.sql"), COLUMNS);
    while let Some(row) = transaction.fetch_optional(&LOCK_WITHOUT_JOB, &[&has_router, &unreadable, &after]).await? {
        let endpoint_id = row.try_get("endpoint_id")?;
        if !is_unreadable(transaction, Some(endpoint_id)).await? {
            return Ok(Some(row));
        }
        unreadable.push(endpoint_id);
    }
    Ok(None)
}

/// Advances the lanes past their new deliveries, and releases those that are complete.
pub(super) async fn move_ends(transaction: &Transaction<'_>, ends: &[LaneEnd]) -> Result<(), DatabaseError> {
    let lane_ids = column(ends, |end| end.lane_id);
    let added = column(ends, |end| end.added);
    let held_since = column(ends, |end| end.held_since);
    // An idle lane that got deliveries becomes due. One that is leased, backing off or blocked keeps its `ready_at`.
    statement!(
        MOVE_ENDS = "
        UPDATE outbox_lanes AS l
           SET last_seq = l.last_seq + u.added, held_since = u.held_since,
               ready_at = CASE WHEN u.added > 0 THEN coalesce(l.ready_at, clock_timestamp()) ELSE l.ready_at END
          FROM unnest($1::bigint[], $2::bigint[], $3::timestamptz[]) AS u (lane_id, added, held_since)
         WHERE l.lane_id = u.lane_id"
    );
    transaction.run(&MOVE_ENDS, &[&lane_ids, &added, &held_since]).await.map(drop)
}
