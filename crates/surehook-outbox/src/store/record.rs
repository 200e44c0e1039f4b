//! Records the attempts, progress and dead letters of many lanes in one transaction.

use std::borrow::Cow;
use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use uuid::Uuid;

use super::bodies::stored_body;
use super::{DatabaseError, Session, Sql, Transaction, column};
use crate::crash::{self, point};
use crate::model::clock::milliseconds;
use crate::model::delivery::Delivery;
use crate::model::failure::FailureCause;
use crate::model::retry::{AttemptOutcome, DeathReason, Head};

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
    /// An operator skipped it.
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
    pub reason: DeathReason,
    /// Requests made.
    pub attempts: u32,
    /// The last status.
    pub last_status_code: Option<u16>,
    /// The last error.
    pub last_error: Option<String>,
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
    /// The lane and delivery id of each successful replay.
    pub replays_delivered: Vec<(i64, Uuid)>,
    /// The lane, endpoint and pause reason for each 410 response.
    pub pauses: Vec<(i64, Uuid, String)>,
}

/// The columns of an attempt that were added after the release of [`Attempt`], which cannot gain a field.
#[derive(Clone, Debug)]
pub(crate) struct Extra {
    /// Why there was no response.
    pub(crate) cause: Option<FailureCause>,
    /// A more precise code for `cause`.
    pub(crate) code: Option<&'static str>,
    pub(crate) response_headers: Option<bytes::Bytes>,
}

/// By lane, sequence number and attempt.
pub(crate) type Extras = HashMap<(i64, i64, u32), Extra>;

impl Batch {
    /// Nothing but lanes and attempts.
    fn is_plain(&self) -> bool {
        self.dead.is_empty() && self.replays_delivered.is_empty() && self.pauses.is_empty()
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

macro_rules! record {
    ($causes:literal, $headers:literal, $codes:literal) => { concat!("
    WITH said AS (
        SELECT lane_id, epoch, done_seq, attempts, strikes, unanswered, may_have_arrived, first_tried_at, last_error,
               release, delay_ms, lease_ms
          FROM unnest($2::bigint[], $3::bigint[], $4::bigint[], $5::integer[], $6::integer[], $7::integer[], $8::boolean[],
                      $9::timestamptz[], $10::text[], $11::boolean[], $12::bigint[], $24::bigint[])
            AS s (lane_id, epoch, done_seq, attempts, strikes, unanswered, may_have_arrived, first_tried_at, last_error, release, delay_ms, lease_ms)
    ), held AS MATERIALIZED (
        SELECT l.lane_id, l.epoch = s.epoch AND l.owner IS NOT DISTINCT FROM $1 AS mine, l.epoch = s.epoch AND l.owner IS NULL AS ended,
               l.done_seq, l.attempts, l.leased_until, l.place
          FROM (SELECT lane_id, epoch FROM said ORDER BY lane_id) AS s
         CROSS JOIN LATERAL (SELECT x.lane_id, x.epoch, x.owner, x.done_seq, x.attempts, x.leased_until, x.ctid AS place FROM outbox_lanes AS x
                              WHERE x.lane_id = s.lane_id ORDER BY x.turn DESC LIMIT 1 FOR UPDATE SKIP LOCKED) AS l
    ), moved AS (
        UPDATE outbox_lanes AS l
           SET done_seq = s.done_seq, attempts = s.attempts, strikes = s.strikes, unanswered = s.unanswered,
               may_have_arrived = s.may_have_arrived,
               last_error = CASE WHEN s.done_seq = l.done_seq THEN coalesce(s.last_error, l.last_error) ELSE s.last_error END,
               first_tried_at = CASE WHEN s.attempts = 0 THEN NULL WHEN s.done_seq = l.done_seq THEN coalesce(l.first_tried_at, s.first_tried_at)
                                     ELSE s.first_tried_at END,
               crashes = CASE WHEN s.done_seq > l.done_seq OR s.attempts > l.attempts THEN 0 ELSE l.crashes END,
               owner = CASE WHEN s.release OR l.last_seq = s.done_seq THEN NULL ELSE l.owner END,
               leased_until = CASE WHEN s.release OR l.last_seq = s.done_seq THEN NULL ELSE n.held_until END,
               ready_at = CASE WHEN l.last_seq = s.done_seq THEN NULL
                               WHEN NOT s.release THEN n.held_until
                               WHEN s.delay_ms < 0 THEN 'infinity'::timestamptz
                               ELSE clock_timestamp() + s.delay_ms * interval '1 millisecond' END,
               updated_at = clock_timestamp()
          FROM (SELECT s.done_seq, s.attempts, s.strikes, s.unanswered, s.may_have_arrived, s.first_tried_at, s.last_error,
                       s.release, s.delay_ms, s.lease_ms,
                       h.done_seq AS previous_seq, h.attempts AS tried, h.leased_until, h.place
                  FROM held AS h JOIN said AS s ON s.lane_id = h.lane_id WHERE h.mine OFFSET 0) AS s
         CROSS JOIN LATERAL (SELECT CASE WHEN s.leased_until < clock_timestamp() + s.lease_ms * interval '0.5 millisecond'
                                         THEN clock_timestamp() + s.lease_ms * interval '1 millisecond' ELSE s.leased_until END AS held_until) AS n
         WHERE l.ctid = s.place
        RETURNING l.lane_id, l.last_seq, l.leased_until, l.ready_at, s.previous_seq, s.tried
    ), attempted AS (
        INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, error, response_body,
                                     started_at, duration_ms, worker, created_at, cause, response_headers, cause_code)
        SELECT a.lane_id, a.seq, a.attempt, a.delivery_id, a.outcome, a.ends, a.status_code, a.error, a.response_body,
               a.started_at, a.duration_ms, $1, clock_timestamp(), a.cause, a.response_headers, a.cause_code
          FROM unnest($13::bigint[], $14::bigint[], $15::integer[], $16::uuid[], $17::text[], $18::text[], $19::integer[], $20::text[],
                      $21::bytea[], $22::timestamptz[], $23::integer[], ", $causes, "::text[], ", $headers, "::bytea[], ", $codes, "::text[])
            AS a (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, error, response_body, started_at, duration_ms, cause, response_headers,
                  cause_code)
          JOIN moved AS m ON m.lane_id = a.lane_id AND (a.seq > m.previous_seq + 1 OR (a.seq = m.previous_seq + 1 AND a.attempt > m.tried))
    )
    SELECT h.lane_id, h.mine, h.ended, h.done_seq, coalesce(m.ready_at <= clock_timestamp(), false) AS due,
           coalesce(m.last_seq, 0) AS last_seq, (extract(epoch FROM m.leased_until - clock_timestamp()) * 1000)::bigint AS lease_ms
      FROM held AS h LEFT JOIN moved AS m ON m.lane_id = h.lane_id WHERE m.lane_id IS NOT NULL OR NOT h.mine") };
}

/// Locks lanes in id order, checks their epoch and owner, and writes lanes and attempts. Skips locked lanes, so that
/// one producer's open transaction does not delay the others.
///
/// An idle lane is released. Any other keeps its lease, and only a renewal updates the index on `ready_at`. Sequence
/// and attempt numbers identify attempts that an earlier call already stored. Lanes are updated by ctid to save a
/// second lookup, so nothing is written for one that changed between the snapshot and the lock.
pub const RECORD: &str = record!("NULL", "NULL", "NULL");
/// [`RECORD`] with three more parameters, for the [`Extra`] of each attempt.
const RECORD_WITH_EXTRAS: &str = record!("$25", "$26", "$27");

/// The worker's copy of a rendered path is replaced if the stored one was encrypted while the request was in flight.
/// A large body is not passed in, but copied inside the database.
const DEAD: &str = concat!(
    "
    INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
                            webhook_name, format, headers, body, reason, attempts, last_status_code, last_error, lane_id, seq,
                            event_created_at, failed_at, updated_at)
    SELECT $1, e.endpoint_id, e.name, e.url, l.ordering_key, $2, $3, $4, $5, $6, e.format,
           ($7::text)::jsonb || coalesce((
               SELECT jsonb_build_object(':path', b.headers -> ':path') FROM outbox_bodies AS b
                WHERE starts_with(($7::text)::jsonb ->> ':path', '/') AND starts_with(b.headers ->> ':path', 'encrypted:')
                  AND (b.event_id, b.format, b.webhook_name, b.created_at) = ($2, e.format, $6, $15)), '{}'),
           s.body, CASE WHEN s.body IS NULL THEN 'row_missing' ELSE $9::text END, $10, $11, $12, $13, $14, $15, clock_timestamp(), clock_timestamp()
      FROM outbox_lanes AS l JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
     CROSS JOIN LATERAL (SELECT coalesce($8::bytea, ",
    stored_body!(letter: "$1::uuid", event: "$2::uuid", created_at: "$15::timestamptz", format: "e.format", name: "$6::text"),
    ") AS body OFFSET 0) AS s
     WHERE l.lane_id = $13
    ON CONFLICT (delivery_id) DO UPDATE
       SET state = 'dead', reason = excluded.reason, body = coalesce(outbox_dlq.body, excluded.body), attempts = outbox_dlq.attempts + excluded.attempts, seq = excluded.seq,
           lane_id = excluded.lane_id, last_status_code = excluded.last_status_code, last_error = excluded.last_error,
           failed_at = excluded.failed_at, updated_at = excluded.updated_at"
);

/// Records a batch for `worker`. Safe to repeat after an error, because results that are already stored are skipped.
pub async fn record(session: &mut Session, worker: Uuid, batch: &Batch) -> Result<Recorded, DatabaseError> {
    record_with_extras(session, worker, batch, &Extras::new()).await
}

pub(crate) async fn record_with_extras(
    session: &mut Session,
    worker: Uuid,
    batch: &Batch,
    extras: &Extras,
) -> Result<Recorded, DatabaseError> {
    point("record.gathered");
    // A single statement needs no explicit transaction, except that crash tests stop the process before the commit.
    if batch.is_plain() && !crash::is_watched() {
        let (recorded, _) = write(&*session, worker, batch, extras).await?;
        point("record.committed");
        return Ok(recorded);
    }
    record_in(session.transaction().await?, worker, batch, extras).await
}

/// Like [`record`], in a transaction that may already have locked some of the lanes. Commits it.
pub(crate) async fn record_in(
    transaction: Transaction<'_>,
    worker: Uuid,
    batch: &Batch,
    extras: &Extras,
) -> Result<Recorded, DatabaseError> {
    let (recorded, previous_seq) = write(&transaction, worker, batch, extras).await?;
    for letter in
        batch.dead.iter().filter(|letter| previous_seq.get(&letter.lane_id).is_some_and(|seq| letter.seq > *seq))
    {
        insert_dead_letter(&transaction, letter).await?;
    }
    let delivered: Vec<Uuid> =
        batch.replays_delivered.iter().filter(|(lane, _)| previous_seq.contains_key(lane)).map(|(_, id)| *id).collect();
    if !delivered.is_empty() {
        transaction
            .execute(
                "UPDATE outbox_dlq SET state = 'delivered', updated_at = clock_timestamp() WHERE delivery_id = ANY ($1)",
                &[&delivered],
            )
            .await?;
    }
    for (_, endpoint_id, reason) in batch.pauses.iter().filter(|(lane, ..)| previous_seq.contains_key(lane)) {
        transaction
            .execute(
                "UPDATE endpoints SET state = 'paused', state_reason = $2, gone_reason = $2, updated_at = clock_timestamp()
                  WHERE endpoint_id = $1 AND state = 'active'",
                &[endpoint_id, reason],
            )
            .await?;
    }
    point("record.written");
    transaction.commit().await?;
    point("record.committed");
    Ok(recorded)
}

/// Writes lanes and attempts. Also returns the previous `done_seq` of each lane that the worker still held.
async fn write(
    sql: &impl Sql,
    worker: Uuid,
    batch: &Batch,
    extras: &Extras,
) -> Result<(Recorded, HashMap<i64, i64>), DatabaseError> {
    let lanes = &batch.lanes;
    let attempts = &batch.attempts;
    let extra = |a: &Attempt| extras.get(&(a.lane_id, a.seq, a.attempt));
    let rows = sql
        .query(
            RECORD_WITH_EXTRAS,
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
                &column(attempts, |a| extra(a)?.cause.map(<&str>::from)),
                &column(attempts, |a| extra(a)?.response_headers.as_deref()),
                &column(attempts, |a| extra(a)?.code),
            ],
        )
        .await?;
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
    Ok((recorded, previous_seq))
}

async fn insert_dead_letter(transaction: &Transaction<'_>, letter: &DeadLetter) -> Result<(), DatabaseError> {
    let delivery = &letter.delivery;
    transaction
        .execute(
            DEAD,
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
    session
        .execute(
            "WITH moved AS (
                 UPDATE endpoint_successes SET last_success_at = clock_timestamp()
                  WHERE endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM endpoint_successes
                                                  WHERE endpoint_id = ANY ($1) AND last_success_at < clock_timestamp() - interval '1 second'
                                                  ORDER BY endpoint_id FOR UPDATE SKIP LOCKED))
             )
             INSERT INTO endpoint_successes (endpoint_id, last_success_at)
             SELECT e, clock_timestamp() FROM unnest($1::uuid[]) AS u (e)
              WHERE NOT EXISTS (SELECT FROM endpoint_successes AS s WHERE s.endpoint_id = e) ORDER BY e
             ON CONFLICT DO NOTHING",
            &[&endpoints],
        )
        .await?;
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
