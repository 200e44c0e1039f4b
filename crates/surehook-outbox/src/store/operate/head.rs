//! Retries or skips the delivery at the head of a lane.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Transaction, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::deliveries::DeliveryStatus;
use super::outdated::is_blocker_outdated;
use crate::model::end_reason::EndReason;
use crate::store::endpoints::undelivered;
use crate::store::lanes::repeats;

/// The outcome of [`retry_now`] or [`skip`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeadOutcome {
    /// The change was made.
    Done,
    /// Refused: the delivery is not the head of its lane.
    Behind {
        /// The delivery at the head.
        head: Option<Uuid>,
        /// The number of deliveries ahead of it, including the head.
        ahead: i64,
    },
    /// Refused: the delivery is in flight.
    Leased {
        /// When the lease expires.
        until: Timestamp,
    },
    /// Refused: the database was restored, and the lane waits until its repository has been captured again.
    Parked,
    /// Refused: the delivery has finished.
    Ended(DeliveryStatus),
    /// There is no such delivery.
    Unknown,
}

/// Makes the head of a lane due now. Its attempt counts are kept, unless it is a dead letter that blocks the lane
/// (`on_dead = block`). Such a dead letter counts as [ended](HeadOutcome::Ended) if it is an outdated push or pull
/// request, which only a forced replay sends. Atomic and safe to repeat.
pub async fn retry_now(database: &Database, delivery_id: Uuid) -> Result<HeadOutcome, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let lane = match lock(&transaction, position(&transaction, delivery_id).await?, false).await? {
        Ok(lane) => lane,
        Err(refused) => return Ok(refused),
    };
    if lane.is_parked {
        return Ok(HeadOutcome::Parked);
    }
    if lane.blocked {
        if is_blocker_outdated(&transaction, delivery_id).await? {
            return Ok(HeadOutcome::Ended(DeliveryStatus::Failed));
        }
        statement!(
            MARK_REPLAYING = "
            UPDATE outbox_dlq SET state = 'replaying', replays = replays + 1, updated_at = clock_timestamp()
             WHERE delivery_id = $1 AND state = 'dead'"
        );
        transaction.run(&MARK_REPLAYING, &[&delivery_id]).await?;
        revive_head(&transaction, lane.lane_id).await?;
    } else {
        statement!(
            MAKE_LANE_DUE = "
            UPDATE outbox_lanes SET ready_at = least(ready_at, clock_timestamp()), updated_at = clock_timestamp()
             WHERE lane_id = $1"
        );
        transaction.run(&MAKE_LANE_DUE, &[&lane.lane_id]).await?;
    }
    transaction.commit().await?;
    Ok(HeadOutcome::Done)
}

/// Makes the head of each of an endpoint's lanes due now, as [`retry_now`] does for one. Returns how many were waiting.
pub async fn retry_endpoint(database: &Database, endpoint_id: Uuid) -> Result<u64, DatabaseError> {
    statement!(
        LIST_BLOCKING_HEADS = "
        SELECT d.delivery_id
          FROM outbox_lanes AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id AND d.seq = l.done_seq + 1
         WHERE l.endpoint_id = $1 AND l.ready_at = 'infinity' AND l.parked_for IS NULL"
    );
    let blocking = database.session().await?.fetch_all(&LIST_BLOCKING_HEADS, &[&endpoint_id]).await?;
    let mut retried = end_waits(database, endpoint_id).await?;
    for row in blocking {
        retried += u64::from(retry_now(database, row.try_get(0)?).await? == HeadOutcome::Done);
    }
    Ok(retried)
}

/// Retries the failed deliveries of an endpoint that is known to work again. Blocking dead letters stay.
pub async fn retry_recovered(database: &Database, endpoint_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        HAS_FAILING_LANE =
            "SELECT FROM outbox_lanes WHERE endpoint_id = $1 AND ready_at < 'infinity' AND attempts > 0 LIMIT 1"
    );
    let failing = database.session().await?.fetch_optional(&HAS_FAILING_LANE, &[&endpoint_id]).await?;
    if failing.is_some() {
        end_waits(database, endpoint_id).await?;
    }
    Ok(())
}

/// Ends the waits of an endpoint's circuit and lanes. Returns the number of those lanes.
async fn end_waits(database: &Database, endpoint_id: Uuid) -> Result<u64, DatabaseError> {
    let session = database.session().await?;
    // Workers take a change of the endpoint as the signal to probe an open circuit.
    statement!(TOUCH_ENDPOINT = "UPDATE endpoints SET updated_at = clock_timestamp() WHERE endpoint_id = $1");
    session.run(&TOUCH_ENDPOINT, &[&endpoint_id]).await?;
    undelivered::retry_now(&session, endpoint_id).await
}

/// Atomically records the head of a lane as `skipped`, in an attempt row, and advances the lane. A delivery in flight
/// is skipped only with `force`, and its response is then discarded. A parked lane stays parked.
pub async fn skip(database: &Database, delivery_id: Uuid, force: bool) -> Result<HeadOutcome, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    // If the delivery's row is missing, its dead letter still has the position.
    let position = match position(&transaction, delivery_id).await? {
        None => {
            statement!(FIND_LETTER_POSITION = "SELECT lane_id, seq FROM outbox_dlq WHERE delivery_id = $1");
            transaction.fetch_optional(&FIND_LETTER_POSITION, &[&delivery_id]).await?
        }
        found => found,
    };
    let lane = match lock(&transaction, position, force).await? {
        Ok(lane) => lane,
        Err(refused) => return Ok(refused),
    };
    // The head of a blocked lane has already failed, and keeps that status.
    if !lane.head_ended {
        statement!(
            RECORD_SKIP = "
            INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, cause_code, error,
                                         started_at, duration_ms, created_at)
            SELECT l.lane_id, l.done_seq + 1, l.attempts, $2, 'not_sent', 'skipped', $3, $4, t, 0, t
              FROM outbox_lanes AS l, clock_timestamp() AS t WHERE l.lane_id = $1"
        );
        let reason = EndReason::Operator;
        transaction.run(&RECORD_SKIP, &[&lane.lane_id, &delivery_id, &reason.as_str(), &reason.stored_error()]).await?;
    }
    remember_arrival_of_head(&transaction, lane.lane_id).await?;
    statement!(
        ADVANCE_LANE = "
        UPDATE outbox_lanes
           SET done_seq = done_seq + 1,
               ready_at = CASE WHEN done_seq + 1 = last_seq THEN NULL WHEN $2 THEN ready_at ELSE clock_timestamp() END,
               leased_until = NULL, owner = NULL, epoch = epoch + 1, attempts = 0, strikes = 0, unanswered = 0,
               crashes = 0, uncertain_seq = CASE WHEN owner IS NOT NULL THEN last_seq ELSE uncertain_seq END,
               may_have_arrived = false, first_tried_at = NULL, last_error = NULL, updated_at = clock_timestamp()
         WHERE lane_id = $1"
    );
    transaction.run(&ADVANCE_LANE, &[&lane.lane_id, &lane.is_parked]).await?;
    // A blocking dead letter stays unresolved, and that of a replay becomes so again. Either counts as skipped until
    // the next replay.
    statement!(
        MARK_LETTER_SKIPPED = "
        UPDATE outbox_dlq SET state = 'dead', replays_at_skip = replays, updated_at = clock_timestamp()
         WHERE delivery_id = $1 AND state IN ('dead', 'replaying')"
    );
    transaction.run(&MARK_LETTER_SKIPPED, &[&delivery_id]).await?;
    transaction.commit().await?;
    Ok(HeadOutcome::Done)
}

async fn remember_arrival_of_head(transaction: &Transaction<'_>, lane_id: i64) -> Result<(), DatabaseError> {
    // A lane with an owner can have a request in flight.
    statement!(
        READ_HEAD_ARRIVAL =
            "SELECT done_seq + 1, may_have_arrived OR owner IS NOT NULL FROM outbox_lanes WHERE lane_id = $1"
    );
    let head = transaction.fetch_one(&READ_HEAD_ARRIVAL, &[&lane_id]).await?;
    repeats::remember_arrival(transaction, lane_id, head.try_get(0)?, head.try_get(1)?).await
}

/// Restarts the head of a blocked lane in place, which preserves order. A dead letter is marked as a replay, so that
/// its outcome is recorded in `outbox_dlq`. The caller must have locked the lane.
pub(super) async fn revive_head(transaction: &Transaction<'_>, lane_id: i64) -> Result<(), DatabaseError> {
    statement!(
        MARK_HEAD_AS_REPLAY = "
        UPDATE outbox_deliveries AS d SET replay = true
          FROM outbox_lanes AS l, outbox_dlq AS q
         WHERE l.lane_id = $1 AND d.lane_id = l.lane_id AND d.seq = l.done_seq + 1
           AND q.delivery_id = d.delivery_id AND q.state = 'replaying'"
    );
    transaction.run(&MARK_HEAD_AS_REPLAY, &[&lane_id]).await?;
    statement!(
        UNBLOCK_LANE = "
        UPDATE outbox_lanes
           SET ready_at = clock_timestamp(), leased_until = NULL, owner = NULL, epoch = epoch + 1, attempts = 0,
               strikes = 0, unanswered = 0, crashes = 0, first_tried_at = NULL, updated_at = clock_timestamp()
         WHERE lane_id = $1"
    );
    transaction.run(&UNBLOCK_LANE, &[&lane_id]).await?;
    Ok(())
}

/// A locked lane with the requested delivery at its head.
struct Lane {
    lane_id: i64,
    blocked: bool,
    is_parked: bool,
    head_ended: bool,
}

/// The latest position of a delivery: `lane_id` and `seq`.
async fn position(transaction: &Transaction<'_>, delivery_id: Uuid) -> Result<Option<Row>, DatabaseError> {
    statement!(
        FIND_POSITION = "
        SELECT d.lane_id, d.seq FROM outbox_deliveries AS d WHERE d.delivery_id = $1
         ORDER BY d.created_at DESC, d.seq DESC LIMIT 1"
    );
    transaction.fetch_optional(&FIND_POSITION, &[&delivery_id]).await
}

/// Locks the lane and reads its state. The inner error is the reason why the delivery must not be changed.
async fn lock(
    transaction: &Transaction<'_>,
    position: Option<Row>,
    ignore_lease: bool,
) -> Result<Result<Lane, HeadOutcome>, DatabaseError> {
    let Some(position) = position else { return Ok(Err(HeadOutcome::Unknown)) };
    let lane_id: i64 = position.try_get(0)?;
    let seq: i64 = position.try_get(1)?;
    statement!(
        LOCK_LANE = "
        SELECT done_seq, CASE WHEN leased_until > clock_timestamp() THEN leased_until END AS leased_until,
               coalesce(ready_at = 'infinity', false) AND parked_for IS NULL AS blocked,
               coalesce(ready_at = 'infinity', false) AND parked_for IS NOT NULL AS is_parked
          FROM outbox_lanes WHERE lane_id = $1 FOR UPDATE"
    );
    let lane = transaction.fetch_optional(&LOCK_LANE, &[&lane_id]).await?;
    let Some(lane) = lane else { return Ok(Err(HeadOutcome::Unknown)) };
    let done_seq: i64 = lane.try_get("done_seq")?;
    // Separate statements see what was committed while this one waited for the lock.
    if seq <= done_seq {
        statement!(
            READ_FINAL_STATUS = "
            SELECT coalesce((SELECT a.ends FROM outbox_attempts AS a
                              WHERE a.lane_id = $1 AND a.seq = $2 AND a.ends IS NOT NULL
                              ORDER BY a.created_at DESC LIMIT 1), 'cancelled')"
        );
        let row = transaction.fetch_one(&READ_FINAL_STATUS, &[&lane_id, &seq]).await?;
        return Ok(Err(HeadOutcome::Ended(row.try_get(0)?)));
    }
    if seq > done_seq + 1 {
        statement!(FIND_HEAD = "SELECT delivery_id FROM outbox_deliveries WHERE lane_id = $1 AND seq = $2");
        let head = transaction.fetch_optional_value(&FIND_HEAD, &[&lane_id, &(done_seq + 1)]).await?;
        return Ok(Err(HeadOutcome::Behind { head, ahead: seq - done_seq - 1 }));
    }
    if let (Some(until), false) = (lane.try_get("leased_until")?, ignore_lease) {
        return Ok(Err(HeadOutcome::Leased { until }));
    }
    statement!(
        HAS_ENDED =
            "SELECT EXISTS (SELECT 1 FROM outbox_attempts WHERE lane_id = $1 AND seq = $2 AND ends IS NOT NULL)"
    );
    let head_ended = transaction.fetch_value(&HAS_ENDED, &[&lane_id, &seq]).await?;
    Ok(Ok(Lane { lane_id, blocked: lane.try_get("blocked")?, is_parked: lane.try_get("is_parked")?, head_ended }))
}
