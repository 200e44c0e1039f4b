//! The statements for a lane whose head keeps failing: its history, and the deliveries that may overtake it.

use std::time::Duration;

use surehook_runtime::{DatabaseError, RunStatement as _, Session, Transaction, read_row, statement};
use uuid::Uuid;

use super::claim::ClaimedLane;
use crate::model::waiting::FailureHistory;

/// How many pending deliveries of a lane are searched for one that may overtake.
const SEARCHED_MAX: i64 = 1_000;

/// A push that would pass only pushes to other refs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overtaker {
    pub(crate) seq: i64,
    /// The receiver has recently accepted a push to the same ref.
    pub(crate) has_worked: bool,
}

/// A pending delivery that is neither a replay nor a redelivery.
pub(crate) struct OrdinaryDelivery {
    pub(crate) seq: i64,
    pub(crate) delivery_id: Uuid,
    pub(crate) event_type: String,
}

/// The deliveries that pass the head of a lane.
#[derive(Clone, Copy)]
pub(crate) enum Passing<'a> {
    /// The receiver has accepted this one.
    Accepted(i64),
    /// These need no request. They are in order.
    Withheld(&'a [OrdinaryDelivery]),
}

/// The history of a delivery with this many recorded attempts, whose current one `took` this long. `None` if they have
/// expired.
pub(crate) async fn history(
    session: &Session,
    lane_id: i64,
    seq: i64,
    attempts: u32,
    is_rejected: bool,
    took: Duration,
) -> Result<Option<FailureHistory>, DatabaseError> {
    statement!(READ_HISTORY = include_str!("sql/failing_lanes_history.sql"));
    let Some(row) =
        session.fetch_optional(&READ_HISTORY, &[&lane_id, &seq, &i64::from(attempts), &is_rejected]).await?
    else {
        return Ok(None);
    };
    // The clock may have been set back.
    let duration = |seconds: f64| Duration::try_from_secs_f64(seconds).unwrap_or_default();
    let since_same_class_s: Option<f64> = row.try_get("since_same_class_s")?;
    Ok(Some(read_row!(row => FailureHistory {
        is_overtaken;
        failing_for: duration(row.try_get("failing_s")?),
        since_same_class: since_same_class_s.map(|seconds| duration(seconds).saturating_sub(took)),
    })))
}

/// The deliveries that may overtake the head with which the lane was claimed, in order.
pub(crate) async fn overtakers(session: &Session, lane: &ClaimedLane) -> Result<Vec<Overtaker>, DatabaseError> {
    let until_seq = lane.last_seq.min(lane.done_seq + SEARCHED_MAX);
    statement!(LIST_OVERTAKERS = include_str!("sql/failing_lanes_overtakers.sql"));
    let rows = session.fetch_all(&LIST_OVERTAKERS, &[&lane.lane_id, &(lane.done_seq + 1), &until_seq]).await?;
    rows.iter().map(|row| Ok(read_row!(row => Overtaker { seq, has_worked }))).collect()
}

/// The deliveries behind that head that are neither replays nor redeliveries, in order.
pub(crate) async fn ordinary_deliveries(
    session: &Session,
    lane: &ClaimedLane,
) -> Result<Vec<OrdinaryDelivery>, DatabaseError> {
    let until_seq = lane.last_seq.min(lane.done_seq + SEARCHED_MAX);
    statement!(
        LIST_ORDINARY_DELIVERIES = "
        SELECT d.seq, d.delivery_id, e.event_type
          FROM outbox_deliveries AS d,
               -- LIMIT 1 forces one lookup per event.
               LATERAL (SELECT event_type FROM outbox_events
                         WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
         WHERE d.lane_id = $1 AND d.seq > $2 AND d.seq <= $3 AND NOT d.replay AND NOT d.has_new_id ORDER BY d.seq"
    );
    let rows = session.fetch_all(&LIST_ORDINARY_DELIVERIES, &[&lane.lane_id, &(lane.done_seq + 1), &until_seq]).await?;
    rows.iter().map(|row| Ok(read_row!(row => OrdinaryDelivery { seq, delivery_id, event_type }))).collect()
}

/// Moves deliveries to the front of the lane. The others keep their order. Atomic, and must not be repeated.
/// Returns false if the worker has lost the lane.
pub(crate) async fn move_to_head(
    session: &mut Session,
    worker: Uuid,
    lane: &ClaimedLane,
    passing: Passing<'_>,
) -> Result<bool, DatabaseError> {
    let (moved, accepted) = match passing {
        Passing::Accepted(seq) => (vec![seq], Some(seq)),
        Passing::Withheld(all) => (all.iter().map(|delivery| delivery.seq).collect(), None),
    };
    let transaction = session.transaction().await?;
    statement!(RESET_HEAD = include_str!("sql/failing_lanes_reset_head.sql"));
    if transaction.run(&RESET_HEAD, &[&lane.lane_id, &lane.epoch, &worker, &lane.done_seq, &moved, &accepted]).await?
        == 0
    {
        return Ok(false);
    }
    renumber(&transaction, lane.lane_id, lane.done_seq, &moved).await?;
    transaction.commit().await?;
    Ok(true)
}

/// Gives the first pending numbers of a locked lane to the deliveries at `moved`, which is ascending. Their attempts
/// move with them.
pub(in crate::store) async fn renumber(
    transaction: &Transaction<'_>,
    lane_id: i64,
    done_seq: i64,
    moved: &[i64],
) -> Result<(), DatabaseError> {
    let last_moved = moved.last().copied().unwrap_or(done_seq);
    let mut order = moved.to_vec();
    order.extend((done_seq + 1..last_moved).filter(|seq| moved.binary_search(seq).is_err()));

    // `$3` lists the numbers that follow `$2`, in their new order. A unique key is checked for each row, so the
    // deliveries first move to numbers that no lane reaches.
    statement!(
        MOVE_DELIVERIES_AWAY = "
        UPDATE outbox_deliveries SET seq = (1::bigint << 62) + $2::bigint + array_position($3::bigint[], seq)
         WHERE lane_id = $1 AND seq > $2::bigint AND seq <= $2::bigint + cardinality($3::bigint[])"
    );
    statement!(
        MOVE_DELIVERIES_BACK = "
        UPDATE outbox_deliveries SET seq = seq - (1::bigint << 62)
         WHERE lane_id = $1 AND seq > (1::bigint << 62)
           AND seq <= (1::bigint << 62) + $2::bigint + cardinality($3::bigint[])"
    );
    statement!(
        RENUMBER_ATTEMPTS = "
        UPDATE outbox_attempts SET seq = $2::bigint + array_position($3::bigint[], seq)
         WHERE lane_id = $1 AND seq > $2::bigint AND seq <= $2::bigint + cardinality($3::bigint[])"
    );
    for statement in [&MOVE_DELIVERIES_AWAY, &MOVE_DELIVERIES_BACK, &RENUMBER_ATTEMPTS] {
        transaction.run(statement, &[&lane_id, &done_seq, &order]).await?;
    }
    Ok(())
}
