//! Finds the pins that keep an expired week's partitions from being dropped. Pages through the referring rows by index,
//! and never scans a partition.

use std::collections::BTreeMap;

use jiff::Timestamp;
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use uuid::Uuid;

use super::PartitionRange;
pub use crate::compat::in_pins::*;
use crate::model::sql_enum::impl_sql_enum;
use crate::store::{DatabaseError, Session, Sql, column, read_row};

/// Why a week is pinned.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, Display, EnumString, IntoStaticStr, VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum PinReason {
    /// It has a pending delivery.
    Undelivered,
    /// It has an unresolved dead letter.
    DeadLetter,
    /// One of its deliveries ended within the retention period.
    EndedLately,
    /// Its attempts record the outcome of deliveries in an older, pinned week.
    OlderWeek,
    /// A backfill still needs its events.
    Backfill,
}
impl_sql_enum!(PinReason);

/// A reason to keep a week's partitions.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Pin {
    /// The week.
    pub week: PartitionRange,
    /// The reason.
    pub why: PinReason,
    /// The endpoint of the deliveries.
    pub endpoint_id: Uuid,
    /// How many lanes, or dead letters.
    pub found: i64,
}

/// Pins by week, reason and endpoint, with counts summed over all pages.
#[derive(Debug, Default)]
pub struct Pins(BTreeMap<(PartitionRange, &'static str, Uuid), Pin>);

impl Pins {
    /// Merges the pins of another page.
    pub fn add(&mut self, pins: Vec<Pin>) {
        for pin in pins {
            let key = (pin.week, pin.why.as_str(), pin.endpoint_id);
            self.0.entry(key).and_modify(|known| known.found += pin.found).or_insert(pin);
        }
    }

    /// Whether all partitions of this week are pinned, not only that of its attempts.
    pub fn hold(&self, week: PartitionRange) -> bool {
        self.0.values().any(|pin| pin.week == week && pin.why != PinReason::OlderWeek)
    }

    /// Whether the attempts of this week are pinned.
    pub fn hold_attempts(&self, week: PartitionRange) -> bool {
        self.0.values().any(|pin| pin.week == week)
    }
}

/// For each lane and week: whether a delivery is pending or ended after `$5`. A week is a contiguous range of a lane,
/// so each check is one index probe. LIMIT keeps the planner from joining whole partitions.
const LANES: &str = "
    SELECT w.starts_at, w.ends_at, p.endpoint_id, x.why, count(*) AS found
      FROM (SELECT lane_id, endpoint_id, done_seq, last_seq, updated_at FROM outbox_lanes WHERE lane_id > $1 AND lane_id <= $2) AS p
     CROSS JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at)
     CROSS JOIN LATERAL (VALUES
         ('undelivered', p.last_seq > p.done_seq AND (SELECT true FROM outbox_deliveries AS d
             WHERE d.lane_id = p.lane_id AND d.seq > p.done_seq AND d.created_at >= w.starts_at AND d.created_at < w.ends_at LIMIT 1)),
         ('ended_lately', p.updated_at >= $5 AND (SELECT true FROM outbox_attempts AS a
             WHERE a.lane_id = p.lane_id AND a.ends IS NOT NULL AND a.created_at >= $5
               AND a.seq >= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                              AND d.created_at >= w.starts_at AND d.created_at < w.ends_at ORDER BY d.seq LIMIT 1)
               AND a.seq <= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                              AND d.created_at >= w.starts_at AND d.created_at < w.ends_at ORDER BY d.seq DESC LIMIT 1) LIMIT 1))
     ) AS x (why, holds)
     WHERE x.holds GROUP BY 1, 2, 3, 4";

/// For each lane: whether a week has attempts for deliveries of an older, pinned week.
const OLDER_PARTITIONS: &str = "
    SELECT w.starts_at, w.ends_at, p.endpoint_id, 'older_week' AS why, count(*) AS found
      FROM (SELECT lane_id, endpoint_id FROM outbox_lanes WHERE lane_id > $1 AND lane_id <= $2) AS p
     CROSS JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at)
     CROSS JOIN unnest($5::timestamptz[], $6::timestamptz[]) AS k (starts_at, ends_at)
     WHERE k.starts_at < w.starts_at
       AND (SELECT true FROM outbox_attempts AS a
             WHERE a.lane_id = p.lane_id AND a.created_at >= w.starts_at AND a.created_at < w.ends_at
               AND a.seq >= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                              AND d.created_at >= k.starts_at AND d.created_at < k.ends_at ORDER BY d.seq LIMIT 1)
               AND a.seq <= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                              AND d.created_at >= k.starts_at AND d.created_at < k.ends_at ORDER BY d.seq DESC LIMIT 1) LIMIT 1)
     GROUP BY 1, 2, 3";

/// Unresolved dead letters. Those of removed endpoints pin nothing: they cannot be replayed, and have their own copy of
/// the body.
const DEAD_LETTERS: &str = "
    SELECT w.starts_at, w.ends_at, q.endpoint_id, 'dead_letter' AS why, count(*) AS found
      FROM (SELECT delivery_id, endpoint_id, event_created_at FROM outbox_dlq
             WHERE delivery_id > $1 AND delivery_id <= $2 AND state IN ('dead', 'replaying')) AS q
      JOIN endpoints AS e ON e.endpoint_id = q.endpoint_id AND e.state <> 'removed'
      JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at) ON q.event_created_at < w.ends_at
     WHERE q.event_created_at >= w.starts_at
        OR (SELECT true FROM outbox_deliveries AS d
             WHERE d.delivery_id = q.delivery_id AND d.created_at >= w.starts_at AND d.created_at < w.ends_at LIMIT 1)
     GROUP BY 1, 2, 3";

/// Pending deliveries that were created later than their events.
const OLDER_EVENTS: &str = "
    SELECT w.starts_at, w.ends_at, l.endpoint_id, 'undelivered' AS why, count(DISTINCT l.lane_id) AS found
      FROM unnest($1::timestamptz[], $2::timestamptz[]) AS w (starts_at, ends_at)
      JOIN outbox_deliveries AS d ON d.event_created_at >= w.starts_at AND d.event_created_at < w.ends_at AND d.event_created_at < d.created_at
      JOIN outbox_lanes AS l ON l.lane_id = d.lane_id AND d.seq > l.done_seq
     GROUP BY 1, 2, 3";

/// Running backfills that cover these weeks, and held lanes, whose events have no deliveries yet.
const BACKFILLS: &str = "
    SELECT w.starts_at, w.ends_at, b.endpoint_id, 'backfill' AS why, count(*) AS found
      FROM unnest($1::timestamptz[], $2::timestamptz[]) AS w (starts_at, ends_at)
      JOIN (SELECT endpoint_id, since FROM outbox_jobs WHERE kind = 'backfill' AND state = 'running'
             UNION ALL SELECT endpoint_id, held_since FROM outbox_lanes WHERE held_since IS NOT NULL) AS b ON b.since < w.ends_at
     GROUP BY 1, 2, 3";

/// The last id of the next `size` lanes after `after`, or `None` if there are none.
pub async fn lanes_page(session: &Session, after: i64, size: i64) -> Result<Option<i64>, DatabaseError> {
    let row = session
        .query_one(
            "SELECT max(lane_id) FROM (SELECT lane_id FROM outbox_lanes WHERE lane_id > $1 ORDER BY lane_id LIMIT $2) AS page",
            &[&after, &size],
        )
        .await?;
    Ok(row.try_get(0)?)
}

/// Finds the pins of lanes with `after` < id ≤ `until`. A delivery that ended at or after `ended_since` pins its week.
pub async fn by_lanes(
    session: &Session,
    (after, until): (i64, i64),
    weeks: &[PartitionRange],
    ended_since: Timestamp,
) -> Result<Vec<Pin>, DatabaseError> {
    let (starts, ends) = bounds(weeks);
    read(session.query(LANES, &[&after, &until, &starts, &ends, &ended_since]).await?)
}

/// Finds the weeks that have attempts for deliveries of the older weeks in `staying`.
pub async fn by_older_partitions(
    session: &Session,
    (after, until): (i64, i64),
    weeks: &[PartitionRange],
    staying: &[PartitionRange],
) -> Result<Vec<Pin>, DatabaseError> {
    let (starts, ends) = bounds(weeks);
    let (staying_starts, staying_ends) = bounds(staying);
    read(session.query(OLDER_PARTITIONS, &[&after, &until, &starts, &ends, &staying_starts, &staying_ends]).await?)
}

/// The last id of the next `size` dead letters after `after`, or `None` if there are none.
pub async fn letters_page(session: &Session, after: Uuid, size: i64) -> Result<Option<Uuid>, DatabaseError> {
    let row = session
        .query_opt(
            "SELECT delivery_id FROM (SELECT delivery_id FROM outbox_dlq WHERE delivery_id > $1 ORDER BY delivery_id LIMIT $2) AS page
              ORDER BY delivery_id DESC LIMIT 1",
            &[&after, &size],
        )
        .await?;
    Ok(row.map(|row| row.try_get(0)).transpose()?)
}

/// Finds the pins of dead letters with `after` < id ≤ `until`.
pub async fn by_letters(
    session: &Session,
    (after, until): (Uuid, Uuid),
    weeks: &[PartitionRange],
) -> Result<Vec<Pin>, DatabaseError> {
    let (starts, ends) = bounds(weeks);
    read(session.query(DEAD_LETTERS, &[&after, &until, &starts, &ends]).await?)
}

/// Finds the pins of pending deliveries that were created later than their events.
pub async fn by_older_events(session: &impl Sql, weeks: &[PartitionRange]) -> Result<Vec<Pin>, DatabaseError> {
    let (starts, ends) = bounds(weeks);
    read(session.query(OLDER_EVENTS, &[&starts, &ends]).await?)
}

/// Finds the pins of backfills.
pub async fn by_backfills(session: &impl Sql, weeks: &[PartitionRange]) -> Result<Vec<Pin>, DatabaseError> {
    let (starts, ends) = bounds(weeks);
    read(session.query(BACKFILLS, &[&starts, &ends]).await?)
}

/// Replaces the stored pins, which status output and metrics report.
pub async fn save(session: &mut Session, pins: &Pins) -> Result<(), DatabaseError> {
    let pins: Vec<&Pin> = pins.0.values().collect();
    let transaction = session.transaction().await?;
    transaction.execute("DELETE FROM outbox_retention_pins", &[]).await?;
    transaction
        .execute(
            "INSERT INTO outbox_retention_pins (starts_at, ends_at, why, endpoint_id, found)
             SELECT starts_at, ends_at, why, endpoint_id, found
               FROM unnest($1::timestamptz[], $2::timestamptz[], $3::text[], $4::uuid[], $5::bigint[])
                    AS pin (starts_at, ends_at, why, endpoint_id, found)",
            &[
                &column(&pins, |pin| pin.week.starts_at),
                &column(&pins, |pin| pin.week.ends_at),
                &column(&pins, |pin| pin.why.as_str()),
                &column(&pins, |pin| pin.endpoint_id),
                &column(&pins, |pin| pin.found),
            ],
        )
        .await?;
    transaction.commit().await
}

fn bounds(weeks: &[PartitionRange]) -> (Vec<Timestamp>, Vec<Timestamp>) {
    (column(weeks, |week| week.starts_at), column(weeks, |week| week.ends_at))
}

fn read(rows: Vec<tokio_postgres::Row>) -> Result<Vec<Pin>, DatabaseError> {
    rows.iter().map(from_row).collect()
}

pub(super) fn from_row(row: &tokio_postgres::Row) -> Result<Pin, DatabaseError> {
    let week = read_row!(row => PartitionRange { starts_at, ends_at });
    Ok(read_row!(row => Pin { why, endpoint_id, found; week }))
}
