//! Runs one backfill step, which appends events to held lanes, and releases lanes that no job holds any more.
//!
//! A backfill holds the lanes that lack events (`hold`), so that producers add no deliveries to them. Each step is one
//! transaction (`step`), which does this:
//!
//! 1. It locks one held lane, and the short ones that follow it (`held_lanes`).
//! 2. It appends missing events from before the job was created, at the job's rate (`sql/fill.sql`).
//! 3. To the lanes that now have all of those, it appends the live events that have waited, with the same statement.
//! 4. It advances the lanes' ends, releases the complete lanes, and saves the place at which the next step continues.
//!
//! For an endpoint that needs a router, `routed` does the same for one lane at a time.
//!
//! Transactions that are older than the job can still commit events. Once they have all ended, one step *settles* the
//! job: it also holds the lanes that lack those events. The job is done when it is settled and no lane is held.
//!
//! A lane is complete if no event is missing while it is locked. Every producer that found it held has taken and
//! released that lock, so their events are visible.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::fill::{LaneFill, fill};
use super::held_lanes::{self, Lane, LaneEnd};
use super::older_transactions::{self, OlderTransactions};
use super::scan::Scanner;
use super::step::Progress;
use super::{Job, JobState, hold, outdated, routed};
use crate::store::publishing::routing::Router;

/// The maximum number of live events per step. They are not rate-limited, because only the job delayed them.
const LIVE_MAX: i64 = 500;
/// Splits each second's allowance into steps, so that a long lane is locked only briefly.
const STEPS_PER_S: i64 = 10;

pub(super) async fn work(
    transaction: &Transaction<'_>,
    job: &Job,
    router: Option<&dyn Router>,
) -> Result<Progress, DatabaseError> {
    // The job's progress and its endpoint's settings.
    statement!(
        READ_STATUS = "
        SELECT j.after_lane_id, j.after_event_at, j.settled, p.state = 'removed' AS removed, p.endpoint_id, p.format,
               j.after_position, j.after_event_id, j.newest_pushes::text,
               clock_timestamp() < j.created_at + interval '2 seconds' AS young
          FROM outbox_jobs AS j JOIN endpoints AS p ON p.endpoint_id = j.endpoint_id WHERE j.job_id = $1"
    );
    let status = transaction.fetch_one(&READ_STATUS, &[&job.job_id]).await?;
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
        && let Some(lane) =
            held_lanes::lock_first(transaction, job.endpoint_id, status.try_get("after_lane_id")?).await?
    {
        outdated::hide(transaction, status.try_get("newest_pushes")?).await?;
        return match Scanner::of(transaction, status.try_get("endpoint_id")?, router).await? {
            Some(scanner) => routed::fill_lane(transaction, &scanner, job, &status, &lane).await,
            None => fill_lanes(transaction, job, &status, lane).await,
        };
    }
    // A settled job has searched for a held lane, and found none.
    if settled {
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
    statement!(
        MARK_SETTLED = "
        UPDATE outbox_jobs
           SET settled = true, after_lane_id = NULL, after_event_at = NULL, items_total = items_done + $2
         WHERE job_id = $1"
    );
    transaction.run(&MARK_SETTLED, &[&job.job_id, &missing.items]).await?;
    Ok(progress)
}

pub(super) fn events_per_step(job: &Job) -> i64 {
    (i64::from(job.rate) / STEPS_PER_S).clamp(1, LIVE_MAX)
}

/// Appends historical events at the job's rate, and then the live events that waited behind them, to `first` and to the
/// short lanes that follow it.
async fn fill_lanes(
    transaction: &Transaction<'_>,
    job: &Job,
    status: &Row,
    first: Lane,
) -> Result<Progress, DatabaseError> {
    transaction.run_batch(Plan::Indexed.settings()).await?;
    let following = held_lanes::lock_following(transaction, job, &first).await?;
    let current_id: Option<i64> = status.try_get("after_lane_id")?;
    let current_at: Option<Timestamp> = status.try_get("after_event_at")?;
    let mut lanes = Vec::new();
    for lane in std::iter::once(first).chain(following) {
        let from = match current_at {
            Some(at) if current_id == Some(lane.lane_id) => at,
            _ => job.since.unwrap_or_default().min(lane.held_since),
        };
        lanes.push(LaneFill { lane, from, added: 0 });
    }

    let of = read_row!(status => hold::Selection { endpoint_id, format });
    let until = job.until.unwrap_or_default();
    let events_max = events_per_step(job).max(lanes.len() as i64);
    let older = fill(transaction, &of, &mut lanes, Some(until), events_max).await?;
    let caught_up = &mut lanes[..older.complete_lanes];
    for each in &mut *caught_up {
        each.from = each.from.max(until);
    }
    let newer = fill(transaction, &of, caught_up, None, LIVE_MAX).await?;

    let mut ends = Vec::new();
    for (index, each) in lanes.iter().enumerate() {
        let is_complete = index < newer.complete_lanes;
        if is_complete || each.added > 0 {
            let held_since = (!is_complete).then_some(each.lane.held_since);
            ends.push(LaneEnd { lane_id: each.lane.lane_id, added: each.added, held_since });
        }
    }
    held_lanes::move_ends(transaction, &ends).await?;
    let (next_id, next_at) = lanes.get(newer.complete_lanes).map(|next| (next.lane.lane_id, next.from)).unzip();
    statement!(
        SAVE_CURSOR = "
        UPDATE outbox_jobs SET after_lane_id = $2, after_event_at = $3, after_position = NULL,
               items_taken_up = items_taken_up + $4 WHERE job_id = $1"
    );
    transaction.run(&SAVE_CURSOR, &[&job.job_id, &next_id, &next_at, &newer.deliveries]).await?;
    Ok(Progress { done: older.deliveries, taken_up: newer.deliveries, ..Progress::default() })
}

/// Enqueues the delayed events of one held lane whose endpoint has no running backfill, and releases it after the last.
/// Returns the number of deliveries created, or `None` if no such lane is unlocked. May be repeated, also concurrently.
///
/// Without a router, the lanes of routed endpoints are left to a process that has one.
/// Endpoints take turns: it prefers the one that follows `last_endpoint`, and then updates that.
pub async fn release_lane(
    database: &Database,
    router: Option<&dyn Router>,
    last_endpoint: &mut Uuid,
) -> Result<Option<i64>, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let after = std::mem::take(last_endpoint);
    let mut next = held_lanes::lock_without_job(&transaction, router.is_some(), after).await?;
    if next.is_none() && !after.is_nil() {
        next = held_lanes::lock_without_job(&transaction, router.is_some(), Uuid::nil()).await?;
    }
    let Some(row) = next else { return Ok(None) };
    *last_endpoint = row.try_get("endpoint_id")?;
    let lane = Lane::from_row(&row)?;
    let format: Option<&str> = row.try_get("format")?;
    if format.is_some()
        && let Some(scanner) = Scanner::of(&transaction, row.try_get("endpoint_id")?, router).await?
    {
        let deliveries = routed::release_lane(&transaction, &scanner, &lane).await?;
        transaction.commit().await?;
        return Ok(Some(deliveries));
    }
    transaction.run_batch(Plan::Indexed.settings()).await?;
    let of = hold::Selection { endpoint_id: *last_endpoint, format: format.unwrap_or_default() };
    let mut only = LaneFill { from: lane.held_since, lane, added: 0 };
    let filled = fill(&transaction, &of, std::slice::from_mut(&mut only), None, LIVE_MAX).await?;
    let held_since = (filled.complete_lanes == 0).then_some(only.from);
    held_lanes::move_ends(&transaction, &[LaneEnd { lane_id: only.lane.lane_id, added: only.added, held_since }])
        .await?;
    transaction.commit().await?;
    Ok(Some(filled.deliveries))
}
