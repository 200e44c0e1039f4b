//! Runs one backfill step, which appends events to a held lane, and releases lanes that no job holds any more.
//!
//! A lane is complete if no event is missing while it is locked. Every producer that found it held has taken and
//! released that lock, so their events are visible. See docs/adr/0020.

use std::time::Duration;

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::older_transactions::{self, OlderTransactions};
use super::scan::Scanner;
use super::step::Progress;
use super::{Job, JobState, fragments, hold, outdated, routed};
use crate::store::routing::{Router, is_unreadable};
use crate::store::{Database, DatabaseError, Transaction, read_row};

/// The maximum number of live events per step. They are not rate-limited, because only the job delayed them.
const LIVE_MAX: i64 = 500;
/// Splits each second's allowance into steps, so that a lane is locked only briefly.
const STEPS_PER_S: i64 = 10;

/// The number of attempts to lock the job's current lane, and the delay between attempts. Switching lanes would lose
/// the cursor, and the later rescan would block that lane's producers.
const LOCK_RETRIES: (u32, Duration) = (100, Duration::from_millis(10));

/// The job's progress and its endpoint's settings.
const STATUS: &str = "
    SELECT j.after_lane_id, j.after_event_at, j.settled, p.state = 'removed' AS removed, p.endpoint_id, p.format,
           j.after_position, j.after_event_id, j.newest_pushes::text, clock_timestamp() < j.created_at + interval '2 seconds' AS young,
           EXISTS (SELECT FROM outbox_lanes AS l WHERE l.endpoint_id = j.endpoint_id AND l.held_since IS NOT NULL) AS holds
      FROM outbox_jobs AS j JOIN endpoints AS p ON p.endpoint_id = j.endpoint_id WHERE j.job_id = $1";

pub(super) async fn work(
    transaction: &Transaction<'_>,
    job: &Job,
    router: Option<&dyn Router>,
) -> Result<Progress, DatabaseError> {
    let status = transaction.query_one(STATUS, &[&job.job_id]).await?;
    if status.try_get("removed")? {
        // `release_lane` releases its held lanes.
        return Ok(Progress { ends: Some(JobState::Cancelled), ..Progress::default() });
    }
    let settled: bool = status.try_get("settled")?;
    if !settled {
        match older_transactions::check(transaction, job).await? {
            OlderTransactions::Unknown => return Ok(Progress::default()),
            OlderTransactions::Ended => return settle(transaction, job, &status).await,
            OlderTransactions::Open => {}
        }
    }
    // Producers that started before the endpoint existed have not seen it. They usually commit within milliseconds, so
    // a short wait keeps their events in order. Events of longer transactions are delivered last.
    if (settled || !status.try_get::<_, bool>("young")?)
        && let Some(lane) = held_lane(transaction, job.endpoint_id, status.try_get("after_lane_id")?).await?
    {
        outdated::hide(transaction, status.try_get("newest_pushes")?).await?;
        return match Scanner::of(transaction, status.try_get("endpoint_id")?, router).await? {
            Some(scanner) => routed::fill_lane(transaction, &scanner, job, &status, &lane).await,
            None => fill_lane(transaction, job, &status, lane).await,
        };
    }
    if settled && !status.try_get::<_, bool>("holds")? {
        return Ok(Progress { ends: Some(JobState::Done), ..Progress::default() });
    }
    Ok(Progress { waits: true, ..Progress::default() })
}

/// Runs once all transactions older than the job have ended. Holds the lanes in which they left events, and restarts
/// the scan of all held lanes.
async fn settle(transaction: &Transaction<'_>, job: &Job, status: &Row) -> Result<Progress, DatabaseError> {
    let of = read_row!(status => hold::Selection { endpoint_id, format });
    let since = job.since.unwrap_or_default();
    let missing = hold::missing(transaction, &of, since, job.until).await?;
    let mut progress = Progress { restarts: true, ..Progress::default() };
    let newest = outdated::refresh(transaction, job.job_id).await?;
    if missing.items > 0 && outdated::hide(transaction, newest.as_deref()).await? {
        let skipped = missing.items - hold::missing(transaction, &of, since, job.until).await?.items;
        progress.skipped.extend((skipped > 0).then_some(("outdated", skipped)));
    }
    hold::hold(transaction, of.endpoint_id, &missing.keys).await?;
    hold::release_complete(transaction, of.endpoint_id, &missing.keys).await?;
    let sql = "UPDATE outbox_jobs SET settled = true, after_lane_id = NULL, after_event_at = NULL, items_total = items_done + $2
                WHERE job_id = $1";
    transaction.execute(sql, &[&job.job_id, &missing.items]).await?;
    Ok(progress)
}

/// A lane, locked.
pub(super) struct Lane {
    pub(super) lane_id: i64,
    pub(super) ordering_key: String,
    pub(super) last_seq: i64,
    pub(super) held_since: Timestamp,
}

fn read_lane(row: &Row) -> Result<Lane, DatabaseError> {
    Ok(read_row!(row => Lane { lane_id, ordering_key, last_seq, held_since }))
}

/// Locks a held lane, preferring the current one (`at`). Blocks on a producer only if all held lanes are locked.
async fn held_lane(
    transaction: &Transaction<'_>,
    endpoint_id: Option<Uuid>,
    at: Option<i64>,
) -> Result<Option<Lane>, DatabaseError> {
    const HELD: &str = "SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                         WHERE endpoint_id = $1 AND held_since IS NOT NULL ORDER BY lane_id LIMIT 1 FOR UPDATE";
    const THIS: &str = "SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                         WHERE lane_id = $1 AND held_since IS NOT NULL FOR UPDATE SKIP LOCKED";
    for _ in 0..at.map_or(0, |_| LOCK_RETRIES.0) {
        if let Some(row) = transaction.query_opt(THIS, &[&at]).await? {
            return read_lane(&row).map(Some);
        }
        tokio::time::sleep(LOCK_RETRIES.1).await;
    }
    let mut row = transaction.query_opt(&format!("{HELD} SKIP LOCKED"), &[&endpoint_id]).await?;
    if row.is_none() {
        row = transaction.query_opt(HELD, &[&endpoint_id]).await?;
    }
    row.as_ref().map(read_lane).transpose()
}

/// Appends up to `$6` events with `$4` ≤ time < `$5` to a lane, in order, after position `$8`. It needs two scans,
/// because events whose ordering key is their aggregate id use a different index.
const FILL: &str = concat!(
    "WITH chosen AS MATERIALIZED (
        SELECT e.event_id, e.created_at, e.place, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key FROM (
            (SELECT e.event_id, e.created_at, e.ctid AS place, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key FROM outbox_events AS e
              WHERE e.aggregate_id = $3::text AND e.ordering_key = e.aggregate_id
                AND e.created_at >= $4::timestamptz AND e.created_at < coalesce($5::timestamptz, 'infinity') AND ",
    fragments::wanted_and_missing!(),
    " ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $6::bigint)
            UNION ALL
            (SELECT e.event_id, e.created_at, e.ctid AS place, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key FROM outbox_events AS e
              WHERE e.ordering_key = $3::text AND e.ordering_key <> e.aggregate_id
                AND e.created_at >= $4::timestamptz AND e.created_at < coalesce($5::timestamptz, 'infinity') AND ",
    fragments::wanted_and_missing!(),
    " ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $6::bigint)
        ) AS e ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $6::bigint
    ), enqueued AS (
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
        SELECT $7::bigint, $8::bigint + row_number() OVER (ORDER BY e.created_at, e.position_in_call, e.event_id, w.webhook_name),
               outbox_delivery_id($1::uuid, e.event_id, w.webhook_name), e.event_id, e.created_at, e.place, w.webhook_name, e.aggregate_id,
               (SELECT clock_timestamp())
          FROM chosen AS e CROSS JOIN LATERAL ",
    fragments::webhooks!(),
    " AS w WHERE ",
    fragments::lacks_delivery!(),
    " RETURNING 1
    )
    SELECT (SELECT count(*) FROM chosen) AS events, (SELECT count(*) FROM enqueued) AS deliveries,
           (SELECT max(created_at) FROM chosen) AS last_at"
);

/// A time range and a limit on its events.
#[derive(Clone, Copy)]
struct Part {
    from: Timestamp,
    before: Option<Timestamp>,
    events_max: i64,
}

/// The result of [`fill`].
struct Filled {
    /// No events remain in the range.
    all: bool,
    deliveries: i64,
    last_at: Option<Timestamp>,
}

/// Enqueues some of the missing deliveries of a locked lane. The caller advances `last_seq`.
async fn fill(
    transaction: &Transaction<'_>,
    (endpoint_id, format): (Option<Uuid>, &str),
    lane: &Lane,
    last_seq: i64,
    Part { from, before, events_max }: Part,
) -> Result<Filled, DatabaseError> {
    let values: [&(dyn tokio_postgres::types::ToSql + Sync); 8] =
        [&endpoint_id, &format, &lane.ordering_key, &from, &before, &events_max, &lane.lane_id, &last_seq];
    let row = transaction.query_one(FILL, &values).await?;
    Ok(read_row!(row => Filled { deliveries, last_at; all: row.try_get::<_, i64>("events")? < events_max }))
}

/// Advances `last_seq` by `$2`. Releases the lane if `$3`; otherwise moves `held_since` to `$4`, if that is given.
pub(super) const MOVE_END: &str = "
    UPDATE outbox_lanes
       SET last_seq = last_seq + $2, ready_at = CASE WHEN $2::bigint > 0 THEN coalesce(ready_at, clock_timestamp()) ELSE ready_at END,
           held_since = CASE WHEN NOT $3::boolean THEN coalesce($4::timestamptz, held_since) END
     WHERE lane_id = $1";

pub(super) fn events_per_step(job: &Job) -> i64 {
    (i64::from(job.rate) / STEPS_PER_S).clamp(1, LIVE_MAX)
}

/// Appends historical events at the job's rate, and then the live events that waited behind them.
async fn fill_lane(
    transaction: &Transaction<'_>,
    job: &Job,
    status: &Row,
    lane: Lane,
) -> Result<Progress, DatabaseError> {
    let since = job.since.unwrap_or_default().min(lane.held_since);
    let until = job.until.unwrap_or_default();
    let is_current = status.try_get::<_, Option<i64>>("after_lane_id")? == Some(lane.lane_id);
    let from = status.try_get::<_, Option<Timestamp>>("after_event_at")?.filter(|_| is_current).unwrap_or(since);
    let endpoint = (job.endpoint_id, status.try_get("format")?);
    let events_max = events_per_step(job);
    let older =
        fill(transaction, endpoint, &lane, lane.last_seq, Part { from, before: Some(until), events_max }).await?;
    let newer = if older.all {
        let part = Part { from: from.max(until), before: None, events_max: LIVE_MAX };
        fill(transaction, endpoint, &lane, lane.last_seq + older.deliveries, part).await?
    } else {
        Filled { all: false, deliveries: 0, last_at: None }
    };
    let added = older.deliveries + newer.deliveries;
    transaction.execute(MOVE_END, &[&lane.lane_id, &added, &newer.all, &None::<Timestamp>]).await?;
    let at = (!newer.all).then(|| newer.last_at.or(older.last_at).unwrap_or(from));
    transaction
        .execute(
            "UPDATE outbox_jobs SET after_lane_id = $2, after_event_at = $3, after_position = NULL,
                    items_taken_up = items_taken_up + $4 WHERE job_id = $1",
            &[&job.job_id, &at.map(|_| lane.lane_id), &at, &newer.deliveries],
        )
        .await?;
    Ok(Progress { done: older.deliveries, taken_up: newer.deliveries, ..Progress::default() })
}

/// Enqueues the delayed events of one held lane whose endpoint has no running backfill, and releases it after the last.
/// Returns the number of deliveries created, or `None` if no such lane is unlocked. May be repeated, also concurrently.
pub async fn release_lane(database: &Database) -> Result<Option<i64>, DatabaseError> {
    release_lane_routed(database, None, &mut Uuid::nil()).await
}

/// Like [`release_lane`]. Without a router, the lanes of routed endpoints are left to a process that has one.
/// Endpoints take turns: it prefers the one that follows `last_endpoint`, and then updates that.
pub(crate) async fn release_lane_routed(
    database: &Database,
    router: Option<&dyn Router>,
    last_endpoint: &mut Uuid,
) -> Result<Option<i64>, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let after = std::mem::take(last_endpoint);
    let mut next = lock_held_lane(&transaction, router.is_some(), after).await?;
    if next.is_none() && !after.is_nil() {
        next = lock_held_lane(&transaction, router.is_some(), Uuid::nil()).await?;
    }
    let Some(row) = next else { return Ok(None) };
    *last_endpoint = row.try_get("endpoint_id")?;
    let lane = read_lane(&row)?;
    let format: Option<&str> = row.try_get("format")?;
    if format.is_some()
        && let Some(scanner) = Scanner::of(&transaction, row.try_get("endpoint_id")?, router).await?
    {
        let deliveries = routed::release_lane(&transaction, &scanner, &lane).await?;
        transaction.commit().await?;
        return Ok(Some(deliveries));
    }
    let endpoint = (Some(row.try_get("endpoint_id")?), format.unwrap_or_default());
    let part = Part { from: lane.held_since, before: None, events_max: LIVE_MAX };
    let filled = fill(&transaction, endpoint, &lane, lane.last_seq, part).await?;
    transaction.execute(MOVE_END, &[&lane.lane_id, &filled.deliveries, &filled.all, &filled.last_at]).await?;
    transaction.commit().await?;
    Ok(Some(filled.deliveries))
}

/// Locks the next held lane that this process can release, among the endpoints with a higher id than `after`.
async fn lock_held_lane(
    transaction: &Transaction<'_>,
    has_router: bool,
    after: Uuid,
) -> Result<Option<Row>, DatabaseError> {
    const NEXT: &str = "
        SELECT l.lane_id, l.ordering_key, l.last_seq, l.held_since, l.endpoint_id,
               (SELECT p.format FROM endpoints AS p WHERE p.endpoint_id = l.endpoint_id) AS format
          FROM outbox_lanes AS l
         WHERE l.held_since IS NOT NULL AND l.endpoint_id > $3 AND l.endpoint_id <> ALL ($2)
           AND NOT EXISTS (SELECT FROM outbox_jobs AS j WHERE j.kind = 'backfill' AND j.state = 'running' AND j.endpoint_id = l.endpoint_id)
           AND ($1 OR NOT EXISTS (SELECT FROM endpoints AS p WHERE p.endpoint_id = l.endpoint_id AND p.routing IS NOT NULL))
         ORDER BY l.endpoint_id, l.lane_id LIMIT 1 FOR UPDATE OF l SKIP LOCKED";
    let mut unreadable: Vec<Uuid> = Vec::new();
    while let Some(row) = transaction.query_opt(NEXT, &[&has_router, &unreadable, &after]).await? {
        let endpoint_id = row.try_get("endpoint_id")?;
        if !is_unreadable(transaction, Some(endpoint_id)).await? {
            return Ok(Some(row));
        }
        unreadable.push(endpoint_id);
    }
    Ok(None)
}
