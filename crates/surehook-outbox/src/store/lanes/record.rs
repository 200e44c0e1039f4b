//! Records the attempts, progress and dead letters of many lanes in one transaction.
//!
//! A delivery is pending until its result is recorded here. Suppose that worker A holds a lane in epoch 21, and the
//! receiver has just accepted delivery 5:
//!
//! - Usually, A is still the owner in that epoch. The attempt and the new `done_seq` of 5 commit together.
//! - If the database's response is lost, A records the batch again, and the stored attempt is not inserted twice.
//! - If A dies before the commit, nothing is stored, and another worker sends 5 again; see `workers`.
//! - If A only stalled, and another worker has claimed the lane in epoch 22, A's result is discarded as `lost`.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use surehook_runtime::crash::{self, point};
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Session, Sql, Transaction, fragment, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::body_keys::STORED_WEBHOOK;
use crate::model::clock::milliseconds;
use crate::model::delivery::Delivery;
use crate::model::failure::FailureCause;
use crate::model::retry::{AttemptOutcome, DeadLetterReason, Head};
use crate::model::wait_reason::WaitReason;
use crate::store::column;
use crate::store::operate::DeadLetterState;

/// When a released lane becomes due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Due at once, if it has work.
    Now,
    /// Due after a wait.
    After(Duration),
    /// Not due until an operator acts.
    Blocked,
}

/// The state of a lane after some of its deliveries.
#[derive(Clone, Debug)]
pub struct LaneState {
    /// The lane.
    pub lane_id: i64,
    /// The epoch of the claim.
    pub epoch: i64,
    /// Every delivery up to this number has ended.
    pub done_seq: i64,
    /// The retry state of the head, or the default if it has no attempts.
    pub head: Head,
    /// The head's first attempt under this claim. An earlier stored time takes precedence.
    pub first_tried_at: Option<Timestamp>,
    /// The head's last error under this claim.
    pub last_error: Option<String>,
    /// Set if `last_error` says why the head was postponed without a request.
    pub wait_reason: Option<WaitReason>,
    /// `None` keeps the lane claimed.
    pub release: Option<Release>,
    /// The lease duration if the lane stays claimed. The lease is renewed when less than half remains.
    pub lease: Duration,
}

/// One request that was made, or the decision that ended a delivery without one.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// The lane.
    pub lane_id: i64,
    /// The delivery in the lane.
    pub seq: i64,
    /// Requests made for it so far.
    pub attempt: u32,
    /// The idempotency key.
    pub delivery_id: Uuid,
    /// The classification of the result.
    pub outcome: AttemptOutcome,
    /// Set on the row that ends the delivery.
    pub ends: Option<Ends>,
    /// The HTTP status.
    pub status_code: Option<u16>,
    /// The error message.
    pub error: Option<String>,
    /// Why there was no response.
    pub cause: Option<FailureCause>,
    /// A more precise code for `cause`, or the `EndReason` of a skip.
    pub cause_code: Option<&'static str>,
    /// The response's headers, as they are stored.
    pub response_headers: Option<Bytes>,
    /// The first bytes of the response body.
    pub response_body: Option<Vec<u8>>,
    /// Database time at its start.
    pub started_at: Timestamp,
    /// How long it took.
    pub duration: Duration,
}

/// How a delivery ended, as stored in `outbox_attempts.ends`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Ends {
    /// It was delivered.
    Published,
    /// It was dead-lettered.
    Failed,
    /// It was skipped, for an `EndReason`.
    Skipped,
}

impl Ends {
    /// The stored value.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// A failed delivery, with everything needed to inspect and replay it.
#[derive(Clone, Debug)]
pub struct DeadLetter {
    /// The lane.
    pub lane_id: i64,
    /// The position in the lane.
    pub seq: i64,
    /// The webhook.
    pub delivery: Delivery,
    /// Which limit ended it.
    pub reason: DeadLetterReason,
    /// Requests made.
    pub attempts: u32,
    /// The last status.
    pub last_status_code: Option<u16>,
    /// The last error.
    pub last_error: Option<String>,
    /// The receiver may have accepted one of its requests unseen.
    pub may_have_arrived: bool,
}

/// The results to record in one transaction.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// One per lane.
    pub lanes: Vec<LaneState>,
    /// The attempts.
    pub attempts: Vec<Attempt>,
    /// New dead letters.
    pub dead: Vec<DeadLetter>,
    /// The lane and delivery id of each replay that has succeeded or was withheld, and the new state of its dead letter.
    pub replays_ended: Vec<(i64, Uuid, DeadLetterState)>,
    /// The lane, endpoint and pause reason for each 410 response.
    pub pauses: Vec<(i64, Uuid, String)>,
}

impl Batch {
    /// Nothing but lanes and attempts.
    fn is_plain(&self) -> bool {
        self.dead.is_empty() && self.replays_ended.is_empty() && self.pauses.is_empty()
    }
}

/// The result for each lane of a batch. A lane in no list was locked or updated concurrently: record it again.
#[derive(Clone, Debug, Default)]
pub struct Recorded {
    /// Recorded and committed.
    pub done: Vec<Written>,
    /// Already released under this claim: an earlier call committed but its response was lost, or no work was left.
    pub ended: Vec<i64>,
    /// No longer held by this worker. Their results were discarded.
    pub lost: Vec<i64>,
}

impl Recorded {
    /// Whether some recorded lane is due again at once.
    pub fn more_is_due(&self) -> bool {
        self.done.iter().any(|written| written.is_due)
    }
}

/// The state of a lane after recording.
#[derive(Clone, Copy, Debug)]
pub struct Written {
    /// The lane.
    pub lane_id: i64,
    /// Its newest delivery.
    pub last_seq: i64,
    /// The remaining lease, or `None` if the lane was released.
    pub lease_left: Option<Duration>,
    /// It may be claimed at once.
    pub is_due: bool,
}

/// Locks lanes in id order, checks their epoch and owner, and writes lanes and attempts. Skips locked lanes, so that
/// one producer's open transaction does not delay the others.
pub const RECORD: Fragment = fragment!(include_str!("sql/record.sql"));

/// Records a batch for `worker`. Safe to repeat after an error, because results that are already stored are skipped.
pub async fn record(session: &mut Session, worker: Uuid, batch: &Batch) -> Result<Recorded, DatabaseError> {
    point("record.gathered");
    // A single statement needs no explicit transaction, except that crash tests stop the process before the commit.
    if batch.is_plain() && !crash::is_watched() {
        let (recorded, _) = write(&*session, worker, batch).await?;
        point("record.committed");
        return Ok(recorded);
    }
    record_in(session.transaction().await?, worker, batch).await
}

/// Like [`record`], in a transaction that may already have locked some of the lanes. Commits it.
pub(crate) async fn record_in(
    transaction: Transaction<'_>,
    worker: Uuid,
    batch: &Batch,
) -> Result<Recorded, DatabaseError> {
    let (recorded, previous_seq) = write(&transaction, worker, batch).await?;

    // Only the lanes in `previous_seq` were written. An earlier call has stored the dead letters up to that number.
    for letter in &batch.dead {
        if previous_seq.get(&letter.lane_id).is_some_and(|seq| letter.seq > *seq) {
            insert_dead_letter(&transaction, letter).await?;
            super::repeats::remember_arrival(&transaction, letter.lane_id, letter.seq, letter.may_have_arrived).await?;
        }
    }
    close_letters(&transaction, batch, &previous_seq).await?;
    pause_gone_endpoints(&transaction, batch, &previous_seq).await?;
    point("record.written");

    transaction.commit().await?;
    point("record.committed");
    Ok(recorded)
}

/// Closes the dead letters whose replays have ended in the written lanes.
async fn close_letters(
    transaction: &Transaction<'_>,
    batch: &Batch,
    previous_seq: &HashMap<i64, i64>,
) -> Result<(), DatabaseError> {
    statement!(
        CLOSE_LETTERS = "UPDATE outbox_dlq SET state = $2, updated_at = clock_timestamp() WHERE delivery_id = ANY ($1)"
    );
    for state in [DeadLetterState::Dismissed, DeadLetterState::Delivered] {
        let ended =
            batch.replays_ended.iter().filter(|(lane, _, new)| *new == state && previous_seq.contains_key(lane));
        let delivery_ids = Vec::from_iter(ended.map(|(_, delivery_id, _)| *delivery_id));
        if !delivery_ids.is_empty() {
            transaction.run(&CLOSE_LETTERS, &[&delivery_ids, &state.as_str()]).await?;
        }
    }
    Ok(())
}

/// Pauses the endpoints that responded with 410 in the written lanes.
async fn pause_gone_endpoints(
    transaction: &Transaction<'_>,
    batch: &Batch,
    previous_seq: &HashMap<i64, i64>,
) -> Result<(), DatabaseError> {
    for (lane_id, endpoint_id, reason) in &batch.pauses {
        if !previous_seq.contains_key(lane_id) {
            continue;
        }

        statement!(
            PAUSE_GONE_ENDPOINT = "
            UPDATE endpoints
               SET state = 'paused', paused_by = 'gone', state_reason = $2, gone_reason = $2, updated_at = clock_timestamp()
             WHERE endpoint_id = $1 AND state = 'active'"
        );
        transaction.run(&PAUSE_GONE_ENDPOINT, &[endpoint_id, reason]).await?;
    }
    Ok(())
}

/// Writes lanes and attempts. Also returns the previous `done_seq` of each lane that the worker still held.
async fn write(sql: &impl Sql, worker: Uuid, batch: &Batch) -> Result<(Recorded, HashMap<i64, i64>), DatabaseError> {
    let lanes = &batch.lanes;
    let attempts = &batch.attempts;

    statement!(RECORD_RESULTS = RECORD);
    let rows = sql
        .fetch_all(
            &RECORD_RESULTS,
            &[
                &worker,
                &column(lanes, |l| l.lane_id),
                &column(lanes, |l| l.epoch),
                &column(lanes, |l| l.done_seq),
                &column(lanes, |l| count(l.head.attempts)),
                &column(lanes, |l| count(l.head.strikes)),
                &column(lanes, |l| count(l.head.unanswered)),
                &column(lanes, |l| l.head.may_have_arrived),
                &column(lanes, |l| l.first_tried_at),
                &column(lanes, |l| storable(l.last_error.as_deref())),
                &column(lanes, |l| l.release.is_some()),
                &column(lanes, |l| delay_ms(l.release)),
                &column(attempts, |a| a.lane_id),
                &column(attempts, |a| a.seq),
                &column(attempts, |a| count(a.attempt)),
                &column(attempts, |a| a.delivery_id),
                &column(attempts, |a| a.outcome.as_str()),
                &column(attempts, |a| a.ends.map(Ends::as_str)),
                &column(attempts, |a| a.status_code.map(i32::from)),
                &column(attempts, |a| storable(a.error.as_deref())),
                &column(attempts, |a| a.response_body.as_deref()),
                &column(attempts, |a| a.started_at),
                &column(attempts, |a| milliseconds(a.duration)),
                &column(lanes, |l| i64::from(milliseconds(l.lease))),
                &column(attempts, |a| a.cause.map(<&str>::from)),
                &column(attempts, |a| a.response_headers.as_deref()),
                &column(attempts, |a| a.cause_code),
                &column(lanes, |l| l.wait_reason.map(WaitReason::as_str)),
            ],
        )
        .await?;

    Ok(read_recorded(&rows))
}

/// Reads the result of `record.sql`.
fn read_recorded(rows: &[Row]) -> (Recorded, HashMap<i64, i64>) {
    let mut recorded = Recorded::default();
    let mut previous_seq = HashMap::new();
    for row in rows {
        let lane_id: i64 = row.get("lane_id");
        if row.get("mine") {
            let lease_ms: Option<i64> = row.get("lease_ms");
            previous_seq.insert(lane_id, row.get("done_seq"));
            recorded.done.push(Written {
                lane_id,
                last_seq: row.get("last_seq"),
                lease_left: lease_ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0))),
                is_due: row.get("due"),
            });
        } else if row.get("ended") {
            recorded.ended.push(lane_id);
        } else {
            recorded.lost.push(lane_id);
        }
    }
    (recorded, previous_seq)
}

async fn insert_dead_letter(transaction: &Transaction<'_>, letter: &DeadLetter) -> Result<(), DatabaseError> {
    let delivery = &letter.delivery;
    statement!(
        INSERT_DEAD_LETTER = include_str!("sql/record_dead_letter.sql"),
        STORED_WEBHOOK,
        LETTER = "$1::uuid",
        EVENT = "$2::uuid",
        CREATED_AT = "$15::timestamptz",
        FORMAT = "e.format",
        NAME = "$6::text"
    );

    transaction
        .run(
            &INSERT_DEAD_LETTER,
            &[
                &delivery.delivery_id,
                &delivery.event_id,
                &delivery.event_type,
                &delivery.aggregate_id,
                &delivery.aggregate_name,
                &delivery.webhook_name,
                &delivery.headers,
                &delivery.body.as_deref(),
                &letter.reason.as_str(),
                &count(letter.attempts),
                &letter.last_status_code.map(i32::from),
                &storable(letter.last_error.as_deref()),
                &letter.lane_id,
                &letter.seq,
                &delivery.event_created_at,
            ],
        )
        .await?;
    Ok(())
}

/// Records a successful delivery for these endpoints, at most about once a second each. Skips locked rows.
pub async fn note_success(session: &Session, endpoints: &[Uuid]) -> Result<(), DatabaseError> {
    statement!(NOTE_SUCCESS = include_str!("sql/record_success.sql"));
    session.run(&NOTE_SUCCESS, &[&endpoints]).await?;
    Ok(())
}

/// Replaces NUL characters in untrusted text, because PostgreSQL cannot store them.
fn storable(text: Option<&str>) -> Option<Cow<'_, str>> {
    text.map(|text| if text.contains('\0') { text.replace('\0', "\u{fffd}").into() } else { text.into() })
}

fn count(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn delay_ms(release: Option<Release>) -> i64 {
    match release {
        None | Some(Release::Now) => 0,
        Some(Release::After(delay)) => i64::from(milliseconds(delay)),
        Some(Release::Blocked) => -1,
    }
}
