//! Deletes expired data in small pages, to keep locks short: response bodies, idempotency keys, resolved dead letters,
//! idle lanes and stale workers.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};

/// Rows per statement.
const PAGE: i64 = 2_000;
/// Dead letters per statement. They are larger, because each has a body.
const DEAD_LETTERS_PAGE: i64 = 200;
/// Table blocks per statement when deleting response bodies: at most a few thousand rows.
const BLOCKS: i64 = 128;

/// The number of rows deleted, and whether more may remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page {
    /// The page was full. Call again.
    Full(u64),
    /// This was the last page.
    Last(u64),
}

impl Page {
    pub(super) fn of(removed: u64, page: i64) -> Self {
        if i64::try_from(removed).is_ok_and(|removed| removed < page) {
            Self::Last(removed)
        } else {
            Self::Full(removed)
        }
    }

    /// How many were removed.
    pub fn removed(self) -> u64 {
        match self {
            Self::Full(removed) | Self::Last(removed) => removed,
        }
    }
}

/// Deletes a page of idempotency keys that were first used before `before`.
pub async fn remove_keys(session: &Session, before: Timestamp) -> Result<Page, DatabaseError> {
    statement!(
        DELETE_KEYS = "
        DELETE FROM outbox_idempotency_keys WHERE idempotency_key = ANY (ARRAY(
            SELECT idempotency_key FROM outbox_idempotency_keys WHERE created_at < $1
             ORDER BY created_at LIMIT $2 FOR UPDATE SKIP LOCKED))"
    );
    let removed = session.run(&DELETE_KEYS, &[&before, &PAGE]).await?;
    Ok(Page::of(removed, PAGE))
}

/// Deletes a page of dead letters that were resolved before `before`. Unresolved ones are kept indefinitely.
pub async fn remove_settled_letters(session: &Session, before: Timestamp) -> Result<Page, DatabaseError> {
    statement!(
        DELETE_SETTLED_LETTERS = "
        DELETE FROM outbox_dlq
         WHERE state NOT IN ('dead', 'replaying') AND updated_at < $1 AND delivery_id = ANY (ARRAY(
            SELECT delivery_id FROM outbox_dlq WHERE state NOT IN ('dead', 'replaying') AND updated_at < $1
             ORDER BY updated_at LIMIT $2 FOR UPDATE SKIP LOCKED))"
    );
    let removed = session.run(&DELETE_SETTLED_LETTERS, &[&before, &DEAD_LETTERS_PAGE]).await?;
    Ok(Page::of(removed, DEAD_LETTERS_PAGE))
}

/// Deletes workers that hold no lane and have sent no heartbeat for a day. A live worker would do so within seconds.
pub async fn remove_workers(session: &Session) -> Result<u64, DatabaseError> {
    statement!(
        DELETE_WORKERS = "
        DELETE FROM outbox_workers AS w WHERE w.heartbeat_at < now() - interval '1 day'
           AND NOT EXISTS (SELECT FROM outbox_lanes AS l WHERE l.ready_at IS NOT NULL AND l.owner = w.worker_id)"
    );
    session.run(&DELETE_WORKERS, &[]).await
}

/// Schedules a scan for empty lanes, after a partition of deliveries was dropped.
pub async fn lanes_are_due(session: &Session) -> Result<(), DatabaseError> {
    statement!(SCHEDULE_LANE_SCAN = "UPDATE outbox_retention SET lanes_after = 0");
    session.run(&SCHEDULE_LANE_SCAN, &[]).await?;
    Ok(())
}

/// The cursor of the scan for empty lanes, or `None` if no scan is scheduled.
pub async fn lanes_after(session: &Session) -> Result<Option<i64>, DatabaseError> {
    statement!(READ_LANE_CURSOR = "SELECT lanes_after FROM outbox_retention");
    session.fetch_value(&READ_LANE_CURSOR, &[]).await
}

/// Deletes the lanes of a page that have been idle since `before` and have no stored deliveries. Skips lanes that are
/// locked or updated concurrently.
pub async fn remove_empty_lanes(
    session: &Session,
    (after, until): (i64, i64),
    before: Timestamp,
) -> Result<u64, DatabaseError> {
    // With `NOT EXISTS` in place of `LIMIT 1`, the planner could join whole partitions.
    statement!(
        DELETE_EMPTY_LANES = "
        DELETE FROM outbox_lanes WHERE lane_id = ANY (ARRAY(
            SELECT l.lane_id FROM outbox_lanes AS l
             WHERE l.lane_id > $1 AND l.lane_id <= $2 AND l.ready_at IS NULL AND l.held_since IS NULL
               AND l.updated_at < $3
               AND (SELECT true FROM outbox_deliveries AS d WHERE d.lane_id = l.lane_id LIMIT 1) IS NULL
             ORDER BY l.lane_id FOR UPDATE SKIP LOCKED))"
    );
    session.run(&DELETE_EMPTY_LANES, &[&after, &until, &before]).await
}

/// Saves the cursor of the scan for empty lanes. `None` ends the scan.
pub async fn save_lane_cursor(session: &Session, until: Option<i64>) -> Result<(), DatabaseError> {
    statement!(SAVE_LANE_CURSOR = "UPDATE outbox_retention SET lanes_after = $1");
    session.run(&SAVE_LANE_CURSOR, &[&until]).await?;
    Ok(())
}

/// Lists the attempt partitions that end by `until` and still have response bodies, oldest first, with their sizes in
/// blocks.
pub async fn with_responses(
    session: &Session,
    until: Timestamp,
) -> Result<Vec<(String, Timestamp, i64)>, DatabaseError> {
    statement!(
        LIST_WITH_RESPONSES = "
        SELECT p.partition, p.ends_at,
               pg_relation_size(p.partition::regclass) / current_setting('block_size')::bigint AS blocks
          FROM outbox_partitions AS p LEFT JOIN outbox_partition_notes AS n ON n.partition = p.partition
         WHERE p.parent = 'outbox_attempts' AND NOT p.detach_pending AND p.ends_at <= $1
           AND n.answers_removed_at IS NULL AND n.leaving_since IS NULL
         ORDER BY p.ends_at"
    );
    let rows = session.fetch_all(&LIST_WITH_RESPONSES, &[&until]).await?;
    rows.iter().map(|row| Ok((row.try_get("partition")?, row.try_get("ends_at")?, row.try_get("blocks")?))).collect()
}

/// Deletes the response bodies in the next blocks of a partition, except those of pending deliveries and unresolved
/// dead letters. Returns the first block of the next page. Updated rows can move to later blocks, where they no longer
/// match.
pub async fn remove_responses(session: &Session, partition: &str, from_block: i64) -> Result<i64, DatabaseError> {
    let to_block = from_block.saturating_add(BLOCKS);
    let statement = clear_responses(partition);
    session.run(&statement, &[&format!("({from_block},0)"), &format!("({to_block},0)")]).await?;
    Ok(to_block)
}

statement! {
    /// The bounds on `ctid` read a range of blocks, which needs no index.
    fn clear_responses(partition: &str) = "
        UPDATE {partition} AS a SET response_body = NULL, response_headers = NULL
         WHERE a.ctid >= ($1::text)::tid AND a.ctid < ($2::text)::tid AND a.response_body IS NOT NULL
           AND NOT EXISTS (SELECT FROM outbox_lanes AS l WHERE l.lane_id = a.lane_id AND l.done_seq < a.seq)
           AND NOT EXISTS (SELECT FROM outbox_dlq AS q
                            WHERE q.delivery_id = a.delivery_id AND q.state IN ('dead', 'replaying'))",
        partition;
    shapes = [clear_responses("outbox_attempts")];
}

/// Records that a partition's response bodies were deleted.
pub async fn mark_responses_removed(
    session: &Session,
    partition: &str,
    ends_at: Timestamp,
) -> Result<(), DatabaseError> {
    statement!(
        MARK_RESPONSES_REMOVED = "
        INSERT INTO outbox_partition_notes (partition, ends_at, answers_removed_at) VALUES ($1, $2, now())
        ON CONFLICT (partition) DO UPDATE SET answers_removed_at = excluded.answers_removed_at"
    );
    session.run(&MARK_RESPONSES_REMOVED, &[&partition, &ends_at]).await?;
    Ok(())
}
