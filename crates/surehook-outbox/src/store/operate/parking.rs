//! Keeps a restored database from deploying old commits.
//!
//! A backup has push 1 to `main` pending, and the receiver has since got pushes 1 to 3. The restore *parks* the lane, so
//! no worker claims it. Pushes 2 and 3 are captured again, and [`release`] then leaves only push 3 in the lane. The
//! others become dead letters, because nobody knows whether they have arrived. They alert until a person sends or
//! dismisses them: the newest push may not replace them, as when it has a skip marker.
//!
//! Two kinds of endpoint are not parked. One with `on_dead = block` needs every event in order, and one that withholds
//! its webhooks sends none.

use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::outdated::rule::{COUNTED_DELIVERY, Counted, OutdatedRule};
use crate::model::retry::DeadLetterReason;
use crate::store::column;
use crate::store::lanes::body_keys::STORED_WEBHOOK;
use crate::store::lanes::unsent::{self, UnsentEnd};

const OUTDATED_PUSH: &str = "not sent after a restore, because its ref has a newer push";

/// Parks the lanes that have pending deliveries of these aggregates, in a database that was just restored. Idempotent.
pub async fn park_restored(transaction: &Transaction<'_>, aggregate_ids: &[String]) -> Result<(), DatabaseError> {
    statement!(
        LIST_LANES_OF_AGGREGATES = "
        SELECT l.lane_id, head.aggregate_id
          FROM outbox_lanes AS l
         CROSS JOIN LATERAL (SELECT aggregate_id FROM outbox_deliveries
                              WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS head
         WHERE l.ready_at IS NOT NULL AND head.aggregate_id IN (SELECT unnest($1::text[]))"
    );
    let lanes = transaction.fetch_all(&LIST_LANES_OF_AGGREGATES, &[&aggregate_ids]).await?;
    park(transaction, &lanes, true).await
}

/// Parks the lanes of events that this transaction has enqueued.
pub async fn park_events(transaction: &Transaction<'_>, event_ids: &[Uuid]) -> Result<(), DatabaseError> {
    statement!(
        LIST_LANES_OF_EVENTS = "SELECT DISTINCT lane_id, aggregate_id FROM outbox_deliveries WHERE event_id = ANY ($1)"
    );
    let lanes = transaction.fetch_all(&LIST_LANES_OF_EVENTS, &[&event_ids]).await?;
    park(transaction, &lanes, false).await
}

/// Makes the lanes of an aggregate due, without the pushes that are outdated by a newer one to their ref. Returns the
/// number of those dead letters. Idempotent.
pub async fn release(transaction: &Transaction<'_>, aggregate_id: &str) -> Result<usize, DatabaseError> {
    statement!(LOCK_PARKED = "SELECT FROM outbox_lanes WHERE parked_for = $1 ORDER BY lane_id FOR UPDATE");
    if transaction.run(&LOCK_PARKED, &[&aggregate_id]).await? == 0 {
        return Ok(0);
    }
    let rule = OutdatedRule::read(transaction).await?;
    let lanes = transaction.fetch_all(&find_outdated_pushes(rule), &[&aggregate_id]).await?;

    statement!(
        UNPARK = "
        UPDATE outbox_lanes
           SET parked_for = NULL, parked_seq = NULL,
               ready_at = CASE WHEN ready_at = 'infinity' THEN clock_timestamp() ELSE ready_at END
         WHERE parked_for = $1"
    );
    transaction.run(&UNPARK, &[&aggregate_id]).await?;

    statement!(
        STORE_LETTERS = include_str!("sql/parking_dead_letters.sql"),
        STORED_WEBHOOK,
        LETTER = "(CASE WHEN d.replay THEN d.delivery_id END)",
        EVENT = "d.event_id",
        CREATED_AT = "d.event_created_at",
        FORMAT = "e.format",
        NAME = "d.webhook_name"
    );
    let mut letters = 0;
    for lane in lanes {
        let lane_id: i64 = lane.try_get("lane_id")?;
        let done_seq: i64 = lane.try_get("done_seq")?;
        let positions: Vec<i64> = lane.try_get("positions")?;
        unsent::end(transaction, (lane_id, done_seq), &positions, UnsentEnd::Failed(OUTDATED_PUSH)).await?;
        transaction
            .run(&STORE_LETTERS, &[&lane_id, &done_seq, &DeadLetterReason::Outdated.as_str(), &OUTDATED_PUSH])
            .await?;
        letters += positions.len();
    }
    Ok(letters)
}

/// `lanes` has a `lane_id` and an `aggregate_id`. With `is_in_backup`, their pending deliveries are those of the backup.
async fn park(
    transaction: &Transaction<'_>,
    lanes: &[tokio_postgres::Row],
    is_in_backup: bool,
) -> Result<(), DatabaseError> {
    let lane_ids = column(lanes, |lane| lane.get::<_, i64>("lane_id"));
    let aggregate_ids = column(lanes, |lane| lane.get::<_, &str>("aggregate_id"));
    statement!(PARK_LANES = include_str!("sql/parking_park.sql"));
    transaction.run(&PARK_LANES, &[&lane_ids, &aggregate_ids, &is_in_backup]).await.map(drop)
}

statement! {
    fn find_outdated_pushes(rule: OutdatedRule) = include_str!("sql/parking_outdated.sql"),
        REF = "coalesce(surehook_push_field(e.payload, 'ref_base64'), outbox_push_ref(e.payload))",
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::All.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES.map(find_outdated_pushes);
}
