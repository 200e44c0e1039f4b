//! Resumes an endpoint, and queues everything that it has missed in the order of the events.
//!
//! One transaction does it, so no worker sends a pending delivery before an older dead letter, and no new event is
//! enqueued before the backfill holds its lane.

use jiff::Timestamp;
use uuid::Uuid;

use super::outdated::OutdatedPushes;
use super::{Backfill, BackfillError, Job, backfill};
use crate::model::admission;
use crate::model::endpoint::{Endpoint, EndpointState};
use crate::model::settings::StoredEndpoint;
use crate::store::endpoints::endpoint_rows;
use crate::store::endpoints::scoped_events::IS_BUILT_IN;
use crate::store::operate::{ReplaySettings, SubjectOf, replay_in};
use crate::store::postgres::reader_plans::disable_jit;
use crate::store::postgres::sql::{RunStatement as _, statement};
use crate::store::{Database, DatabaseError, Transaction, column};

/// The result of [`catch_up`].
#[derive(Debug)]
pub struct CaughtUp {
    /// The endpoint, which is now active.
    pub endpoint: StoredEndpoint,
    /// The number of dead letters that were queued.
    pub replayed: u64,
    /// The job that sends the events since the endpoint was disabled. `None` if it was not disabled.
    pub backfill: Option<Job>,
    /// Retention has deleted the missed events before this time.
    pub expired_before: Option<Timestamp>,
}

/// Resumes an endpoint, replays its dead letters, and backfills the time for which it was disabled at `rate` events per
/// second. Outdated events are left out. Atomic, and may be repeated.
pub async fn catch_up(
    database: &Database,
    endpoint_id: Uuid,
    subject_of: SubjectOf,
    rate: i32,
) -> Result<CaughtUp, BackfillError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    disable_jit(&transaction).await?;
    let missed_since = take_missed_range(&transaction, endpoint_id).await?;
    let endpoint =
        endpoint_rows::set_state(&transaction, &endpoint_id.to_string(), EndpointState::Active, None).await?;
    let replayed = replay_in_order(&transaction, endpoint_id, subject_of).await?;

    let mut caught_up = CaughtUp { endpoint, replayed, backfill: None, expired_before: None };
    if let Some(since) = missed_since {
        statement!(CLEAR_MISSED_SINCE = "UPDATE endpoints SET missed_since = NULL WHERE endpoint_id = $1");
        transaction.run(&CLEAR_MISSED_SINCE, &[&endpoint_id]).await?;
        if caught_up.endpoint.settings.ordered {
            // Until this transaction commits, events still miss the endpoint, in any lane. The backfill releases the
            // other lanes once it has seen those events.
            statement!(
                HOLD_ALL_LANES = "
                UPDATE outbox_lanes SET held_since = clock_timestamp()
                 WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = $1))
                   AND held_since IS NULL"
            );
            transaction.run(&HOLD_ALL_LANES, &[&endpoint_id]).await?;
        }
        let endpoint = Endpoint::from(caught_up.endpoint.clone());
        let mut wanted = Backfill { since, rate };
        let mut created = backfill::create_in(&transaction, &endpoint, &wanted, OutdatedPushes::Skip).await;
        if let Err(BackfillError::Removed { oldest }) = created {
            caught_up.expired_before = Some(oldest);
            wanted.since = oldest;
            created = backfill::create_in(&transaction, &endpoint, &wanted, OutdatedPushes::Skip).await;
        }
        caught_up.backfill = Some(created?);
    }
    transaction.commit().await?;
    Ok(caught_up)
}

/// Locks the endpoint. If it has missed events, ends its running backfill and returns the time from which it lacks deliveries.
async fn take_missed_range(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
) -> Result<Option<Timestamp>, DatabaseError> {
    statement!(
        LOCK_ENDPOINT =
            "SELECT least(disabled_at, missed_since), now() FROM endpoints WHERE endpoint_id = $1 FOR NO KEY UPDATE"
    );
    let endpoint = transaction.fetch_one(&LOCK_ENDPOINT, &[&endpoint_id]).await?;
    let Some(disabled_at) = endpoint.try_get::<_, Option<Timestamp>>(0)? else { return Ok(None) };
    // The clock may have been set back.
    let mut since = disabled_at.min(endpoint.try_get(1)?);
    // The endpoint can be disabled again while an earlier backfill runs. The new job takes over its range and its
    // lanes.
    statement!(
        CANCEL_BACKFILL = "
        UPDATE outbox_jobs SET state = 'cancelled', ended_at = clock_timestamp(), updated_at = clock_timestamp()
         WHERE kind = 'backfill' AND state = 'running' AND endpoint_id = $1
        RETURNING since"
    );
    if let Some(job) = transaction.fetch_optional(&CANCEL_BACKFILL, &[&endpoint_id]).await? {
        since = since.min(job.try_get("since")?);
    }
    Ok(Some(since))
}

/// Queues the endpoint's dead letters ahead of its pending deliveries of newer events. Returns their number.
async fn replay_in_order(
    transaction: &Transaction<'_>,
    endpoint_id: Uuid,
    subject_of: SubjectOf,
) -> Result<u64, DatabaseError> {
    // Locks the lanes that have unresolved dead letters, in the same order as enqueuing does.
    statement!(
        LOCK_LANES = "
        SELECT ARRAY(
            SELECT lane_id FROM outbox_lanes
             WHERE lane_id = ANY (ARRAY(
                       SELECT DISTINCT lane_id FROM outbox_dlq
                        WHERE endpoint_id = $1 AND state IN ('dead', 'replaying')))
             ORDER BY lane_id FOR UPDATE)"
    );
    let lane_ids: Vec<i64> = transaction.fetch_one(&LOCK_LANES, &[&endpoint_id]).await?.try_get(0)?;
    statement!(REPLAY_TOGETHER = include_str!("sql/catch_up_replay_together.sql"), IS_BUILT_IN);
    let mut replayed = transaction.run(&REPLAY_TOGETHER, &[&endpoint_id, &lane_ids]).await?;
    // The others can be outdated, or block their lane.
    statement!(
        LIST_REMAINING_LETTERS = "
        SELECT e.delivery_id FROM outbox_dlq AS e
         WHERE e.endpoint_id = $1 AND e.state = 'dead' ORDER BY e.event_created_at, e.seq"
    );
    let remaining =
        column(&transaction.fetch_all(&LIST_REMAINING_LETTERS, &[&endpoint_id]).await?, |row| row.get::<_, Uuid>(0));
    let settings = ReplaySettings { subject_of: Some(subject_of), new_id: false };
    for delivery_id in remaining {
        let outcome = admission::transient(replay_in(transaction, delivery_id, &settings)).await?;
        if outcome.skip_word().is_none() {
            replayed += 1;
        }
    }
    statement!(SORT_LANES = include_str!("sql/catch_up_sort_lanes.sql"));
    transaction.run(&SORT_LANES, &[&lane_ids]).await?;
    statement!(END_BACKOFF = "SELECT outbox_end_backoff($1)");
    transaction.run(&END_BACKOFF, &[&endpoint_id]).await?;
    Ok(replayed)
}
