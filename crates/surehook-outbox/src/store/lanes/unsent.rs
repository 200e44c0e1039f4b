//! Ends pending deliveries anywhere in a lane, without sending them.

use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::failing_lanes::renumber;

/// How an unsent delivery ends.
#[derive(Clone, Copy, Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(in crate::store) enum UnsentEnd {
    Skipped,
    /// The caller stores its dead letter.
    Failed,
}

/// Ends the deliveries at the ascending `positions` of a locked lane that has no owner, and returns their ids. They get
/// the numbers that follow `done_seq`. The others keep their order and their attempts.
pub(in crate::store) async fn end(
    transaction: &Transaction<'_>,
    (lane_id, done_seq): (i64, i64),
    positions: &[i64],
    end: UnsentEnd,
    reason: &str,
) -> Result<Vec<Uuid>, DatabaseError> {
    // A lane advances only over its first deliveries.
    renumber(transaction, lane_id, done_seq, positions).await?;

    statement!(RECORD_UNSENT = include_str!("sql/unsent_record.sql"));
    let rows = transaction.fetch_all(&RECORD_UNSENT, &[&lane_id, &positions, &reason, &<&str>::from(end)]).await?;
    statement!(PASS_UNSENT = include_str!("sql/unsent_advance.sql"));
    transaction.run(&PASS_UNSENT, &[&lane_id, &positions]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
