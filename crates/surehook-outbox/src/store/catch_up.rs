//! Resumes an endpoint, and queues everything that it has missed in the order of the events.
//!
//! One transaction does it, so no worker sends a pending delivery before an older dead letter, and no new event is
//! enqueued before the backfill holds its lane.

use jiff::Timestamp;
use uuid::Uuid;

use super::endpoint_rows;
use super::jobs::outdated::OutdatedPushes;
use super::jobs::{Backfill, BackfillError, Job, backfill};
use super::operate::{ReplaySettings, SubjectOf, replay_in};
use super::{Database, DatabaseError, Transaction, column, scoped_events};
use crate::model::admission;
use crate::model::endpoint::{Endpoint, EndpointState};
use crate::model::settings::StoredEndpoint;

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

/// The endpoint can be disabled again while an earlier backfill runs. The new job takes over its range and its lanes.
const CANCEL_BACKFILL: &str = "
    UPDATE outbox_jobs SET state = 'cancelled', ended_at = clock_timestamp(), updated_at = clock_timestamp()
     WHERE kind = 'backfill' AND state = 'running' AND endpoint_id = $1
    RETURNING since";

/// Until this transaction commits, events still miss the endpoint, in any lane. The backfill releases the other lanes
/// once it has seen those events.
const HOLD_ALL_LANES: &str = "
    UPDATE outbox_lanes SET held_since = clock_timestamp()
     WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = $1)) AND held_since IS NULL";

/// Locks the lanes that have unresolved dead letters, in the same order as enqueuing does.
const LOCK_LANES: &str = "
    SELECT ARRAY(
        SELECT lane_id FROM outbox_lanes
         WHERE lane_id = ANY (ARRAY(
                   SELECT DISTINCT lane_id FROM outbox_dlq WHERE endpoint_id = $1 AND state IN ('dead', 'replaying')))
         ORDER BY lane_id FOR UPDATE)";

/// Appends the application's dead letters to the lanes `$2` that are not blocked. A long outage leaves thousands.
const REPLAY_TOGETHER: &str = concat!(
    "WITH letters AS (
        UPDATE outbox_dlq AS e SET state = 'replaying', replays = e.replays + 1, updated_at = clock_timestamp()
          FROM unnest($2::bigint[]) AS locked (lane_id) JOIN outbox_lanes AS l USING (lane_id)
         WHERE e.endpoint_id = $1 AND e.state = 'dead' AND e.body IS NOT NULL
           AND e.lane_id = l.lane_id AND l.ready_at IS DISTINCT FROM 'infinity' AND NOT ",
    scoped_events::is_built_in!(),
    " RETURNING e.lane_id, l.last_seq, e.seq, e.delivery_id, e.event_id, e.event_created_at, e.webhook_name, e.aggregate_id
    ), extended AS (
        UPDATE outbox_lanes AS l
           SET last_seq = l.last_seq + added.letters, ready_at = coalesce(l.ready_at, clock_timestamp())
          FROM (SELECT lane_id, count(*) AS letters FROM letters GROUP BY lane_id) AS added
         WHERE l.lane_id = added.lane_id
    )
    INSERT INTO outbox_deliveries
           (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, replay, created_at)
    SELECT lane_id, last_seq + row_number() OVER (PARTITION BY lane_id ORDER BY event_created_at, seq),
           delivery_id, event_id, event_created_at, webhook_name, aggregate_id, true, (SELECT clock_timestamp())
      FROM letters"
);

const REMAINING_LETTERS: &str = "
    SELECT e.delivery_id FROM outbox_dlq AS e
     WHERE e.endpoint_id = $1 AND e.state = 'dead' ORDER BY e.event_created_at, e.seq";

/// Sorts the pending deliveries of the lanes `$1` by their events. It appends the deliveries
/// again and moves the cursor past the old rows; `outbox_status` shows only the last row of a delivery.
///
/// It skips a lane with a request in flight. A delivery that may have arrived becomes a replay, for which 409 is a success.
/// An endpoint that withholds webhooks is exempt from that, because it sends every replay.
const SORT_LANES: &str = "
    WITH pending AS MATERIALIZED (
        SELECT l.lane_id, l.last_seq, d.delivery_id, d.event_id, d.event_created_at, d.webhook_name, d.aggregate_id,
               d.has_new_id, e.place,
               d.replay OR (SELECT send = 'always' FROM endpoints WHERE endpoint_id = l.endpoint_id)
                   AND (l.owner IS NOT NULL OR d.seq <= coalesce(l.uncertain_seq, 0)
                        OR d.seq = l.done_seq + 1 AND l.may_have_arrived) AS replay,
               l.last_seq - l.done_seq AS lane_length,
               d.seq - l.done_seq AS old_rank,
               row_number() OVER (PARTITION BY l.lane_id ORDER BY d.event_created_at, e.position_in_call, d.seq) AS new_rank
          FROM outbox_lanes AS l
         CROSS JOIN LATERAL (SELECT seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, replay, has_new_id
                               FROM outbox_deliveries WHERE lane_id = l.lane_id AND seq > l.done_seq OFFSET 0) AS d
          LEFT JOIN LATERAL (SELECT ctid AS place, position_in_call FROM outbox_events
                              WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e ON true
         WHERE l.lane_id = ANY ($1) AND l.ready_at < 'infinity' AND (l.leased_until > clock_timestamp()) IS NOT TRUE
    ), unsorted AS MATERIALIZED (
        SELECT lane_id, lane_length FROM pending
         GROUP BY lane_id, lane_length HAVING bool_or(old_rank <> new_rank) AND count(*) = lane_length
    ), appended AS (
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name,
                                       aggregate_id, replay, has_new_id, created_at)
        SELECT lane_id, last_seq + new_rank, delivery_id, event_id, event_created_at, place, webhook_name,
               aggregate_id, replay, has_new_id, (SELECT clock_timestamp())
          FROM pending JOIN unsorted USING (lane_id)
    )
    UPDATE outbox_lanes AS l
       SET done_seq = l.last_seq, last_seq = l.last_seq + u.lane_length, ready_at = clock_timestamp(),
           leased_until = NULL, owner = NULL, epoch = l.epoch + 1, attempts = 0, strikes = 0, unanswered = 0, crashes = 0,
           may_have_arrived = false, first_tried_at = NULL, last_error = NULL, updated_at = clock_timestamp()
      FROM unsorted AS u WHERE l.lane_id = u.lane_id";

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
    // Compiling a plan that covers every partition takes longer than running it.
    transaction.batch_execute("SET LOCAL jit = off").await?;
    let missed_since = take_missed_range(&transaction, endpoint_id).await?;
    let endpoint =
        endpoint_rows::set_state(&transaction, &endpoint_id.to_string(), EndpointState::Active, None).await?;
    let replayed = replay_in_order(&transaction, endpoint_id, subject_of).await?;

    let mut caught_up = CaughtUp { endpoint, replayed, backfill: None, expired_before: None };
    if let Some(since) = missed_since {
        transaction.execute("UPDATE endpoints SET missed_since = NULL WHERE endpoint_id = $1", &[&endpoint_id]).await?;
        if caught_up.endpoint.settings.ordered {
            transaction.execute(HOLD_ALL_LANES, &[&endpoint_id]).await?;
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
    let lock = "SELECT least(disabled_at, missed_since), now() FROM endpoints WHERE endpoint_id = $1 FOR NO KEY UPDATE";
    let endpoint = transaction.query_one(lock, &[&endpoint_id]).await?;
    let Some(disabled_at) = endpoint.try_get::<_, Option<Timestamp>>(0)? else { return Ok(None) };
    // The clock may have been set back.
    let mut since = disabled_at.min(endpoint.try_get(1)?);
    if let Some(job) = transaction.query_opt(CANCEL_BACKFILL, &[&endpoint_id]).await? {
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
    let lane_ids: Vec<i64> = transaction.query_one(LOCK_LANES, &[&endpoint_id]).await?.try_get(0)?;
    let mut replayed = transaction.execute(REPLAY_TOGETHER, &[&endpoint_id, &lane_ids]).await?;
    // The others can be outdated, or block their lane.
    let remaining = column(&transaction.query(REMAINING_LETTERS, &[&endpoint_id]).await?, |row| row.get::<_, Uuid>(0));
    let settings = ReplaySettings { subject_of: Some(subject_of), new_id: false };
    for delivery_id in remaining {
        let outcome = admission::transient(replay_in(transaction, delivery_id, &settings)).await?;
        if outcome.skip_word().is_none() {
            replayed += 1;
        }
    }
    transaction.execute(SORT_LANES, &[&lane_ids]).await?;
    transaction.execute("SELECT outbox_end_backoff($1)", &[&endpoint_id]).await?;
    Ok(replayed)
}
