//! Ends pending deliveries anywhere in a lane, without sending them.

use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::failing_lanes::renumber;
use super::record::Ends;
use crate::model::end_reason::EndReason;

/// How a delivery ends without a request.
#[derive(Clone, Copy)]
pub(in crate::store) enum UnsentEnd {
    Skipped(EndReason),
    /// It fails with this error. The caller stores its dead letter.
    Failed(&'static str),
}

/// Skips the deliveries at the ascending `positions` of a lane. The others keep their order and their attempts.
///
/// Returns false and changes nothing if the lane is locked, or has been claimed since it had `epoch`.
pub async fn skip(
    transaction: &Transaction<'_>,
    lane_id: i64,
    epoch: i64,
    positions: &[i64],
    reason: EndReason,
) -> Result<bool, DatabaseError> {
    statement!(
        LOCK_UNCHANGED_LANE = "
        SELECT done_seq FROM outbox_lanes WHERE lane_id = $1 AND epoch = $2 AND owner IS NULL FOR UPDATE SKIP LOCKED"
    );
    let Some(lane) = transaction.fetch_optional(&LOCK_UNCHANGED_LANE, &[&lane_id, &epoch]).await? else {
        return Ok(false);
    };
    let done_seq: i64 = lane.try_get(0)?;
    if positions.first().is_none_or(|first| *first <= done_seq) {
        return Ok(false);
    }

    let delivery_ids = end(transaction, (lane_id, done_seq), positions, UnsentEnd::Skipped(reason)).await?;

    // Skipping a replay makes its dead letter unresolved again.
    statement!(
        REOPEN_STALE_LETTERS = "
        UPDATE outbox_dlq SET state = 'dead', updated_at = clock_timestamp()
         WHERE delivery_id = ANY ($1) AND state = 'replaying'"
    );
    transaction.run(&REOPEN_STALE_LETTERS, &[&delivery_ids]).await?;
    Ok(true)
}

/// Ends the deliveries at the ascending `positions` of a locked lane that has no owner, and returns their ids. They get
/// the numbers that follow `done_seq`. The others keep their order and their attempts.
pub(in crate::store) async fn end(
    transaction: &Transaction<'_>,
    (lane_id, done_seq): (i64, i64),
    positions: &[i64],
    end: UnsentEnd,
) -> Result<Vec<Uuid>, DatabaseError> {
    // A lane advances only over its first deliveries.
    renumber(transaction, lane_id, done_seq, positions).await?;

    let (ends, error, cause_code) = match end {
        UnsentEnd::Skipped(reason) => (Ends::Skipped, reason.stored_error(), Some(reason.as_str())),
        UnsentEnd::Failed(error) => (Ends::Failed, error, None),
    };
    statement!(RECORD_UNSENT = include_str!("sql/unsent_record.sql"));
    let rows =
        transaction.fetch_all(&RECORD_UNSENT, &[&lane_id, &positions, &error, &ends.as_str(), &cause_code]).await?;
    statement!(PASS_UNSENT = include_str!("sql/unsent_advance.sql"));
    transaction.run(&PASS_UNSENT, &[&lane_id, &positions]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
