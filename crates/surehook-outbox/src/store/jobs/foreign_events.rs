//! Takes the events of others out of the queue of a disabled endpoint that has an owner, before it is resumed.
//!
//! A wider scope may have queued them. They must not follow the correction of that scope to the owner's receiver.

use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use crate::model::end_reason::EndReason;
use crate::store::lanes::unsent::{self, UnsentEnd};

/// Whether the event `e` is neither one of the owner `$2` nor in the scopes of the endpoint `$1`.
const IS_FOREIGN: &str = "
    CASE WHEN starts_with(e.aggregate_name, $2::text || '/') OR starts_with(e.event_type, 'surehook.endpoint.') THEN false
         ELSE NOT EXISTS (SELECT FROM outbox_scoped_endpoints(e.aggregate_id, e.aggregate_name) AS s
                           WHERE s.endpoint_id = $1) END";

/// Skips the pending deliveries of such events, and dismisses their dead letters. Does nothing unless the endpoint, which
/// the caller has locked, is disabled and has an owner.
pub(super) async fn withdraw(transaction: &Transaction<'_>, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        FIND_OWNER_OF_DISABLED =
            "SELECT owner FROM endpoints WHERE endpoint_id = $1 AND owner IS NOT NULL AND disabled_at IS NOT NULL"
    );
    let Some(row) = transaction.fetch_optional(&FIND_OWNER_OF_DISABLED, &[&endpoint_id]).await? else { return Ok(()) };
    let owner: &str = row.try_get(0)?;

    statement!(
        LOCK_WAITING_LANES = "
        SELECT ARRAY(SELECT lane_id FROM outbox_lanes WHERE endpoint_id = $1 AND ready_at IS NOT NULL
                      ORDER BY lane_id FOR UPDATE)"
    );
    let lane_ids: Vec<i64> = transaction.fetch_value(&LOCK_WAITING_LANES, &[&endpoint_id]).await?;
    statement!(LIST_FOREIGN_DELIVERIES = include_str!("sql/foreign_events_pending.sql"), IS_FOREIGN);
    for lane in transaction.fetch_all(&LIST_FOREIGN_DELIVERIES, &[&endpoint_id, &owner, &lane_ids]).await? {
        let lane_id: i64 = lane.try_get("lane_id")?;
        let done_seq: i64 = lane.try_get("done_seq")?;
        let positions: Vec<i64> = lane.try_get("positions")?;
        // A worker may have died with the lane's lease, and nobody takes over the lanes of a disabled endpoint.
        statement!(
            END_LEASE = "
            UPDATE outbox_lanes SET owner = NULL, leased_until = NULL, uncertain_seq = last_seq
             WHERE lane_id = $1 AND owner IS NOT NULL"
        );
        transaction.run(&END_LEASE, &[&lane_id]).await?;
        unsent::end(transaction, (lane_id, done_seq), &positions, UnsentEnd::Skipped(EndReason::ForeignEvent)).await?;
    }

    statement!(
        DISMISS_FOREIGN_LETTERS = "
        UPDATE outbox_dlq AS e SET state = 'dismissed', updated_at = clock_timestamp()
         WHERE e.endpoint_id = $1 AND e.state IN ('dead', 'replaying') AND {IS_FOREIGN}",
        IS_FOREIGN
    );
    transaction.run(&DISMISS_FOREIGN_LETTERS, &[&endpoint_id, &owner]).await.map(drop)
}
