//! Pages through deliveries.
//!
//! A delivery's endpoint and status belong to its lane and attempts, and cannot be indexed. A page is therefore filled in
//! rounds: read candidate keys from the narrowest source, then keep those that match.

use jiff::Timestamp;
use uuid::Uuid;

use super::candidates::{self, Source};
use crate::store::operate::deliveries::{COLUMNS, from_row};
use crate::store::operate::{Delivery, DeliveryStatus, LIMIT_MAX};
use crate::store::session::Params;
use crate::store::{Database, DatabaseError, Plan, column};

/// The most candidates that are held in memory.
const BATCH_MAX: i64 = 32_768;
/// Each round reads this many times more candidates than the last.
const GROWTH: i64 = 4;

/// The `created_at`, `lane_id` and `seq` of a delivery.
pub type DeliveryKey = (Timestamp, i64, i64);

/// Selects deliveries. All conditions that are set must match.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DeliverySelection {
    /// With this status.
    pub status: Option<DeliveryStatus>,
    /// To this endpoint.
    pub endpoint_id: Option<Uuid>,
    /// Of one of these aggregates.
    pub aggregate_ids: Option<Vec<String>>,
    /// Of one of these events.
    pub event_ids: Option<Vec<Uuid>>,
    /// Enqueued at or after this time.
    pub since: Option<Timestamp>,
}

/// Lists up to `limit` deliveries that follow `after`, newest first. Fewer are returned only at the end of the list, or
/// if `limit` exceeds [`LIMIT_MAX`] + 1.
pub async fn deliveries(
    database: &Database,
    selection: &DeliverySelection,
    mut after: Option<DeliveryKey>,
    limit: i64,
) -> Result<Vec<Delivery>, DatabaseError> {
    let mut found = Vec::new();
    let mut missing = limit.min(LIMIT_MAX + 1);
    let mut source = Source::first_for(selection);
    let mut budget = missing.saturating_mul(2);
    while missing > 0 {
        // Reading by time is cheap if matches are common, and reading by lane if lanes are few. Switching when the first
        // has cost about as much as the second keeps the total near the cheaper one.
        if source.is_by_time() && candidates::lanes_fit(database, selection, budget).await? {
            source = Source::Lanes;
            budget = 2 * missing;
        }
        let batch = budget.min(BATCH_MAX);
        let keys = source.read(database, selection, after, batch).await?;
        for delivery in matching(database, selection, &keys, missing).await? {
            found.push(delivery);
            missing -= 1;
        }
        if i64::try_from(keys.len()) != Ok(batch) {
            break;
        }
        after = keys.last().copied();
        budget = budget.saturating_mul(GROWTH);
    }
    Ok(found)
}

/// Reads the first `limit` of `keys` that match. The lane rules out most candidates before the view is evaluated.
///
/// The view is read by id. Given a lane, it would scan that lane to find out whether the delivery was replayed.
async fn matching(
    database: &Database,
    selection: &DeliverySelection,
    keys: &[DeliveryKey],
    limit: i64,
) -> Result<Vec<Delivery>, DatabaseError> {
    let sql = format!(
        "SELECT {COLUMNS} FROM (
             SELECT k.created_at, k.lane_id, k.seq, k.n
               FROM unnest($1::timestamptz[], $2::bigint[], $3::bigint[]) WITH ORDINALITY AS k (created_at, lane_id, seq, n)
              WHERE (SELECT ($4::uuid IS NULL OR l.endpoint_id = $4)
                            AND CASE $5::text WHEN 'pending' THEN k.seq > l.done_seq WHEN 'published' THEN k.seq <= l.done_seq
                                WHEN 'cancelled' THEN l.endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM endpoints WHERE state = 'removed'))
                                ELSE true END
                       FROM outbox_lanes AS l WHERE l.lane_id = k.lane_id ORDER BY l.turn DESC LIMIT 1)
              ORDER BY n OFFSET 0) AS k,
             LATERAL (SELECT delivery_id FROM outbox_deliveries WHERE lane_id = k.lane_id AND seq = k.seq AND created_at = k.created_at LIMIT 1) AS d,
             LATERAL (SELECT delivery_id, event_id, aggregate_id, aggregate_name, event_type, webhook_name,
                             endpoint_id, endpoint_name, webhook_url, status, attempts, last_error, created_at,
                             published_at, next_attempt_at, is_head, replay, lane_id, seq
                        FROM outbox_status AS v
                       WHERE v.delivery_id = d.delivery_id AND v.created_at = k.created_at AND ($5 IS NULL OR v.status = $5) OFFSET 0) AS s
          WHERE s.lane_id = k.lane_id AND s.seq = k.seq
          ORDER BY k.n LIMIT $6"
    );
    let times = column(keys, |key| key.0);
    let lanes = column(keys, |key| key.1);
    let positions = column(keys, |key| key.2);
    let status = selection.status.map(DeliveryStatus::as_str);
    let params: Params<'_> = &[&times, &lanes, &positions, &selection.endpoint_id, &status, &limit];
    Plan::Indexed.query(database, &sql, params).await?.iter().map(from_row).collect()
}
