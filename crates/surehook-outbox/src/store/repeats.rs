//! Whether a delivery may have arrived without this database recording it: after a lost claim, a replay or a restore.
//!
//! Workers check only when a receiver responds with 409 and nothing else explains it.

use super::{Database, DatabaseError, Session, Sql};
use crate::model::delivery::Delivery;

/// Records that a restore lost about `events` events of an aggregate and that the caller is about to enqueue them again
/// under their old ids. A 409 response to those deliveries then counts as a duplicate.
pub async fn note_restored(transaction: &impl Sql, aggregate_id: &str, events: i64) -> Result<(), DatabaseError> {
    let sql =
        "INSERT INTO outbox_restored_aggregates (aggregate_id, detected_at, events) VALUES ($1, clock_timestamp(), $2)
               ON CONFLICT (aggregate_id) DO UPDATE SET detected_at = excluded.detected_at, events = excluded.events";
    transaction.execute(sql, &[&aggregate_id, &events.max(1)]).await?;
    Ok(())
}

/// Records that the database was just restored. Workers detect this themselves, except for a backup made by version
/// 0.1.0, which has no identity to compare.
pub async fn note_database_restored(database: &Database) -> Result<(), DatabaseError> {
    database.session().await?.execute(RECORD_RESTORE, &[&true]).await?;
    Ok(())
}

/// Notes the time if the database was restored or has failed over since the last call.
pub(crate) async fn detect_restore(session: &Session) -> Result<(), DatabaseError> {
    if session.execute(RECORD_RESTORE, &[&false]).await? > 0 {
        tracing::info!("the database was restored or has failed over; receivers may see duplicates");
    }
    Ok(())
}

/// The evidence that a delivery arrived before its recorded attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Evidence {
    None,
    /// It was enqueued within a day of a restore, so it may repeat a lost event that its producer did not report.
    RecentRestore,
    /// It is a replay, or was pending when a claim was lost or a backup taken, or its event was enqueued again.
    MayHaveArrived,
}

const RECORD_RESTORE: &str = "
    UPDATE outbox_identity SET identity = outbox_database_identity(), since = clock_timestamp(), restored = true
     WHERE $1 OR identity <> outbox_database_identity()";

const EVIDENCE: &str = "
    SELECT d.replay AND NOT EXISTS (SELECT FROM outbox_dlq AS letter
                                      JOIN outbox_dlq AS original ON original.endpoint_id = letter.endpoint_id AND original.replaced_by = letter.delivery_id
                                     WHERE letter.delivery_id = d.delivery_id AND letter.state = 'replaying' AND letter.replays = 1) AS same_id_replay,
           coalesce(d.seq <= l.uncertain_seq OR d.created_at <= i.since, false) AS unrecorded,
           EXISTS (SELECT FROM outbox_attempts AS a WHERE a.lane_id = $1 AND a.seq = $2::bigint - 1 AND a.outcome = 'success'
                      AND a.created_at > i.since) AS previous_was_new,
           coalesce(r.events > (SELECT count(*) FROM (SELECT FROM outbox_events AS e
                                                       WHERE e.aggregate_id = r.aggregate_id AND e.created_at >= r.detected_at
                                                         AND e.created_at < d.created_at LIMIT r.events) AS earlier), false) AS enqueued_again,
           coalesce(d.created_at < greatest(r.detected_at, CASE WHEN i.restored THEN i.since END) + interval '1 day', false) AS recent_restore
      FROM outbox_deliveries AS d
      JOIN outbox_lanes AS l ON l.lane_id = d.lane_id
      LEFT JOIN outbox_identity AS i ON true
      LEFT JOIN outbox_restored_aggregates AS r ON r.aggregate_id = d.aggregate_id
     WHERE d.lane_id = $1 AND d.seq = $2 LIMIT 1";

/// `previous_was_new`: the receiver accepted the lane's previous delivery as new, which may not be recorded yet. Lanes are
/// sent in order, so a lost worker cannot have reached this one.
pub(crate) async fn evidence(
    session: &Session,
    lane_id: i64,
    delivery: &Delivery,
    previous_was_new: bool,
) -> Result<Evidence, DatabaseError> {
    detect_restore(session).await?;
    let Some(row) = session.query_opt(EVIDENCE, &[&lane_id, &delivery.seq]).await? else { return Ok(Evidence::None) };
    let previous_was_new = previous_was_new || row.try_get("previous_was_new")?;
    let unrecorded = !previous_was_new && row.try_get("unrecorded")?;
    Ok(if unrecorded || row.try_get("same_id_replay")? || row.try_get("enqueued_again")? {
        Evidence::MayHaveArrived
    } else if row.try_get("recent_restore")? {
        Evidence::RecentRestore
    } else {
        Evidence::None
    })
}
