//! The statements for a lane whose head keeps failing: its history, and the deliveries that may overtake it.

use std::time::Duration;

use uuid::Uuid;

use super::claim::ClaimedLane;
use super::{DatabaseError, Session, read_row};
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

/// A pending delivery that is not a replay.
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

/// The attempts of a blocking dead letter are numbered from one again when it is retried.
const HISTORY: &str = "
    SELECT extract(epoch FROM clock_timestamp() - earliest.started_at)::float8 AS failing_s,
           (SELECT extract(epoch FROM clock_timestamp() - started_at)::float8 FROM outbox_attempts
             WHERE lane_id = $1 AND seq = $2 AND attempt <= $3::bigint AND (outcome = 'strike') = $4
             ORDER BY attempt DESC, created_at DESC LIMIT 1) AS since_same_class_s,
           (SELECT overtaken_seq >= $2 FROM outbox_lanes WHERE lane_id = $1 ORDER BY turn DESC LIMIT 1) IS TRUE AS is_overtaken
      FROM (SELECT started_at FROM outbox_attempts WHERE lane_id = $1 AND seq = $2
             ORDER BY attempt, created_at DESC LIMIT 1) AS earliest";

/// The first pending push to each ref, up to the first delivery that is not a push, which has no `ref`. Tags count as
/// one ref, so that an older release is never deployed last. The 20 deliveries before the head show which refs work.
const OVERTAKERS: &str = "
    WITH nearby AS MATERIALIZED (
        SELECT d.seq,
               (SELECT CASE WHEN e.event_type = 'RepositoryPushed'
                            THEN regexp_replace(outbox_push_ref(e.payload), '^refs/tags/.*', 'refs/tags/') END
                  FROM outbox_events AS e WHERE e.event_id = d.event_id AND e.created_at = d.event_created_at LIMIT 1) AS ref
          FROM outbox_deliveries AS d WHERE d.lane_id = $1 AND d.seq BETWEEN $2::bigint - 20 AND $3
    ), accepted AS MATERIALIZED (
        SELECT ref FROM nearby AS n
         WHERE seq < $2 AND (SELECT true FROM outbox_attempts WHERE lane_id = $1 AND seq = n.seq AND ends = 'published' LIMIT 1)
    )
    SELECT seq, (ref IN (SELECT ref FROM accepted)) IS TRUE AS has_worked
      FROM (SELECT seq, ref, bool_and(ref IS NOT NULL) OVER (ORDER BY seq) AS are_all_pushes,
                   seq = min(seq) OVER (PARTITION BY ref) AS is_first_of_ref
              FROM nearby WHERE seq >= $2) AS pending
     WHERE seq > $2 AND are_all_pushes AND is_first_of_ref ORDER BY seq";

const ORDINARY_DELIVERIES: &str = "
    SELECT d.seq, d.delivery_id, e.event_type
      FROM outbox_deliveries AS d,
           LATERAL (SELECT event_type FROM outbox_events
                     WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
     WHERE d.lane_id = $1 AND d.seq > $2 AND d.seq <= $3 AND NOT d.replay ORDER BY d.seq";

/// The worker keeps the counts of the former head, and records them with its attempt. A mark on a pending delivery
/// moves back by one for each delivery in `$5` that passes it.
const RESET_HEAD: &str = "
    UPDATE outbox_lanes
       SET attempts = 0, strikes = 0, unanswered = 0,
           overtaken_seq = greatest($6::bigint, overtaken_seq + (SELECT count(*) FROM unnest($5::bigint[]) AS moved
                                                                  WHERE overtaken_seq > done_seq AND overtaken_seq < moved)),
           uncertain_seq = uncertain_seq + (SELECT count(*) FROM unnest($5::bigint[]) AS moved
                                             WHERE uncertain_seq > done_seq AND uncertain_seq < moved)
     WHERE lane_id = $1 AND epoch = $2 AND owner = $3 AND done_seq = $4";

/// `$3` lists the numbers that follow `$2`, in their new order. A unique key is checked for each row, so the deliveries
/// first move to numbers that no lane reaches.
const RENUMBER: [&str; 3] = [
    "UPDATE outbox_deliveries SET seq = (1::bigint << 62) + $2::bigint + array_position($3::bigint[], seq)
      WHERE lane_id = $1 AND seq > $2::bigint AND seq <= $2::bigint + cardinality($3::bigint[])",
    "UPDATE outbox_deliveries SET seq = seq - (1::bigint << 62)
      WHERE lane_id = $1 AND seq > (1::bigint << 62) AND seq <= (1::bigint << 62) + $2::bigint + cardinality($3::bigint[])",
    "UPDATE outbox_attempts SET seq = $2::bigint + array_position($3::bigint[], seq)
      WHERE lane_id = $1 AND seq > $2::bigint AND seq <= $2::bigint + cardinality($3::bigint[])",
];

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
    let Some(row) = session.query_opt(HISTORY, &[&lane_id, &seq, &i64::from(attempts), &is_rejected]).await? else {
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
    let rows = session.query(OVERTAKERS, &[&lane.lane_id, &(lane.done_seq + 1), &until_seq]).await?;
    rows.iter().map(|row| Ok(read_row!(row => Overtaker { seq, has_worked }))).collect()
}

/// The deliveries behind that head that are not replays, in order.
pub(crate) async fn ordinary_deliveries(
    session: &Session,
    lane: &ClaimedLane,
) -> Result<Vec<OrdinaryDelivery>, DatabaseError> {
    let until_seq = lane.last_seq.min(lane.done_seq + SEARCHED_MAX);
    let rows = session.query(ORDINARY_DELIVERIES, &[&lane.lane_id, &(lane.done_seq + 1), &until_seq]).await?;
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
    let last_moved = moved.last().copied().unwrap_or(lane.done_seq);
    let mut order = moved.clone();
    order.extend((lane.done_seq + 1..last_moved).filter(|seq| !moved.contains(seq)));
    let transaction = session.transaction().await?;
    if transaction
        .execute(RESET_HEAD, &[&lane.lane_id, &lane.epoch, &worker, &lane.done_seq, &moved, &accepted])
        .await?
        == 0
    {
        return Ok(false);
    }
    for statement in RENUMBER {
        transaction.execute(statement, &[&lane.lane_id, &lane.done_seq, &order]).await?;
    }
    transaction.commit().await?;
    Ok(true)
}
