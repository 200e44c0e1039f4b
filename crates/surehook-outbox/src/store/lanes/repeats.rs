//! Whether a delivery may have arrived without its own attempts showing it: before a replay, a lost claim or a restore.
//!
//! Workers check when a receiver responds with 409 and nothing else explains it, and when they store a dead letter.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, Sql, statement};

use crate::model::delivery::Delivery;

/// Records that a restore lost about `events` events of an aggregate and that the caller is about to enqueue them again
/// under their old ids. A 409 response to those deliveries then counts as a duplicate.
pub async fn note_restored(transaction: &impl Sql, aggregate_id: &str, events: i64) -> Result<(), DatabaseError> {
    statement!(
        NOTE_RESTORED_AGGREGATE = "
        INSERT INTO outbox_restored_aggregates (aggregate_id, detected_at, events) VALUES ($1, clock_timestamp(), $2)
        ON CONFLICT (aggregate_id) DO UPDATE SET detected_at = excluded.detected_at, events = excluded.events"
    );
    transaction.run(&NOTE_RESTORED_AGGREGATE, &[&aggregate_id, &events.max(1)]).await?;
    Ok(())
}

/// Notes the time if the database has failed over since the last call. `outbox_accept_copy` does that for a copy.
pub(crate) async fn detect_failover(session: &Session) -> Result<(), DatabaseError> {
    statement!(RECORD_FAILOVER = include_str!("sql/repeats_record_failover.sql"));
    if let Some(row) = session.fetch_optional(&RECORD_FAILOVER, &[]).await?
        && !row.try_get::<_, bool>("is_upgrade")?
    {
        tracing::info!("the database has failed over or was recovered; receivers may see duplicates");
    }
    Ok(())
}

/// The evidence that a delivery arrived before its recorded attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    None,
    /// It was enqueued within a day of a restore, for an event from before it, which the lost database may have sent.
    PredatesRestore,
    /// It repeats a request that may have succeeded, or was pending when a claim was lost or a backup taken, or its event
    /// was enqueued again.
    MayHaveArrived,
}

/// `previous_was_new`: the receiver accepted the lane's previous delivery as new, which may not be recorded yet. Lanes are
/// sent in order, so a lost worker cannot have reached this one.
pub(crate) async fn evidence(
    session: &Session,
    lane_id: i64,
    delivery: &Delivery,
    previous_was_new: bool,
) -> Result<Evidence, DatabaseError> {
    detect_failover(session).await?;
    read_evidence(session, lane_id, delivery.seq, previous_was_new).await
}

/// Keeps the fact that a delivery may have arrived, for a later replay. Call it when the delivery ends without a success,
/// because its lane then forgets that. `may_have_arrived` is what its own attempts have shown.
pub(crate) async fn remember_arrival(
    transaction: &impl Sql,
    lane_id: i64,
    seq: i64,
    may_have_arrived: bool,
) -> Result<(), DatabaseError> {
    if may_have_arrived || read_evidence(transaction, lane_id, seq, false).await? == Evidence::MayHaveArrived {
        statement!(
            MARK_MAY_BE_RECEIVED =
                "UPDATE outbox_deliveries SET may_be_received = true WHERE lane_id = $1 AND seq = $2"
        );
        transaction.run(&MARK_MAY_BE_RECEIVED, &[&lane_id, &seq]).await?;
    }
    Ok(())
}

async fn read_evidence(
    client: &impl Sql,
    lane_id: i64,
    seq: i64,
    previous_was_new: bool,
) -> Result<Evidence, DatabaseError> {
    statement!(READ_EVIDENCE = include_str!("sql/repeats_evidence.sql"));
    let Some(row) = client.fetch_optional(&READ_EVIDENCE, &[&lane_id, &seq]).await? else {
        return Ok(Evidence::None);
    };
    let previous_was_new = previous_was_new || row.try_get("previous_was_new")?;
    let unrecorded = !previous_was_new && row.try_get("unrecorded")?;
    Ok(if unrecorded || row.try_get("sent_before")? || row.try_get("enqueued_again")? {
        Evidence::MayHaveArrived
    } else if row.try_get("predates_restore")? {
        Evidence::PredatesRestore
    } else {
        Evidence::None
    })
}
