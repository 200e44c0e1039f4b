//! Reads attempts in the order in which they were recorded, without skipping any that commit late.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use surehook_outbox::store::operate::deliveries::{ATTEMPT_COLUMNS, attempt_from_row};
use surehook_outbox::store::operate::{Attempt, database_time};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::horizon;

/// The attempts that one call examines, which bounds its cost if few of them match.
const EXAMINED_MAX: i64 = 2_000;
/// How far the feed goes back when it finds that the clock was set back.
const REREAD_MAX: SignedDuration = SignedDuration::from_mins(5);

/// A position in the feed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct FeedCursor(Timestamp, i64, i64, i32);

impl FeedCursor {
    fn before(time: Timestamp) -> Self {
        Self(time, 0, 0, 0)
    }

    /// A cursor is in the future after the clock was set back. It then moves to before the attempts since that moment.
    fn not_after(self, now: Timestamp) -> Self {
        let ahead = self.0.duration_since(now);
        if ahead <= SignedDuration::ZERO {
            return self;
        }
        Self::before(now.checked_sub(ahead.min(REREAD_MAX)).unwrap_or(now))
    }
}

/// The cursor from which [`feed`] returns the attempts that were recorded at or after `time`.
pub fn feed_cursor_at(time: Timestamp) -> FeedCursor {
    FeedCursor::before(time)
}

/// An attempt with the delivery that it belongs to.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RecordedAttempt {
    /// The attempt, without its response body.
    pub attempt: Attempt,
    /// When it was recorded.
    pub recorded_at: Timestamp,
    /// The id that was sent.
    pub delivery_id: Uuid,
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// The endpoint's name.
    pub endpoint_name: String,
    /// The event, or the nil id if the delivery's row is missing.
    pub event_id: Uuid,
    /// The event's aggregate, or empty if the delivery's row is missing.
    pub aggregate_id: String,
    /// `None` if the event has expired.
    pub aggregate_name: Option<String>,
    /// The event's name in the endpoint's format.
    pub webhook_name: String,
}

/// The result of [`feed`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FeedPage {
    /// Oldest first.
    pub attempts: Vec<RecordedAttempt>,
    /// Where the next call continues.
    pub cursor: FeedCursor,
    /// Whether more attempts may already follow, even if this page is empty.
    pub has_more: bool,
}

/// Returns up to `limit` attempts after the cursor, optionally for one endpoint and some aggregates. Without a cursor it
/// returns only the cursor for the current time.
///
/// Following the cursors yields every stored attempt once. If the database's clock is set back, some are repeated.
pub async fn feed(
    database: &Database,
    endpoint_id: Option<Uuid>,
    aggregate_ids: Option<&[String]>,
    cursor: Option<FeedCursor>,
    limit: i64,
) -> Result<FeedPage, DatabaseError> {
    let empty = |cursor| FeedPage { attempts: Vec::new(), cursor, has_more: false };
    let Some(cursor) = cursor else { return Ok(empty(FeedCursor::before(database_time(database).await?))) };
    let Some(horizon) = horizon::settle(database).await? else { return Ok(empty(cursor)) };
    let FeedCursor(from, lane_id, seq, attempt) = cursor.not_after(horizon);
    if from >= horizon {
        return Ok(empty(cursor));
    }
    let until = horizon::step_end(database, from, horizon, EXAMINED_MAX).await?;
    let params: Params<'_> = &[&from, &lane_id, &seq, &attempt, &until, &endpoint_id, &aggregate_ids, &limit];
    statement!(READ_FEED = include_str!("feed.sql"), ATTEMPT_COLUMNS);
    let rows = fetch_planned(Plan::Indexed, database, &READ_FEED, params).await?;
    let attempts = rows.iter().map(from_row).collect::<Result<Vec<_>, _>>()?;
    let (cursor, has_more) = match attempts.last() {
        Some(RecordedAttempt { recorded_at, attempt, .. }) if i64::try_from(attempts.len()) == Ok(limit) => {
            (FeedCursor(*recorded_at, attempt.lane_id, attempt.seq, attempt.attempt), true)
        }
        _ => (FeedCursor::before(until), until < horizon),
    };
    Ok(FeedPage { attempts, cursor, has_more })
}

fn from_row(row: &Row) -> Result<RecordedAttempt, DatabaseError> {
    Ok(read_row!(row => RecordedAttempt {
        delivery_id, endpoint_id, endpoint_name, aggregate_name;
        attempt: attempt_from_row(row)?,
        recorded_at: row.try_get("created_at")?,
        event_id: row.try_get::<_, Option<Uuid>>("event_id")?.unwrap_or_default(),
        aggregate_id: row.try_get::<_, Option<String>>("aggregate_id")?.unwrap_or_default(),
        webhook_name: row.try_get::<_, Option<String>>("webhook_name")?.unwrap_or_default(),
    }))
}
