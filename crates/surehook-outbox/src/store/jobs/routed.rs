//! Backfills for routed endpoints: counts missing deliveries, and appends them to held lanes.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use tokio_postgres::Row;

use super::backfill_step::events_per_step;
use super::held_lanes::{Lane, LaneEnd, move_ends};
use super::scan::{Cursor, MissingWebhook, Scanned, Scanner};
use super::step::Progress;
use super::{BackfillCount, Job};

/// Counts the deliveries that a backfill of these ordering keys would create.
pub(super) async fn count(
    transaction: &Transaction<'_>,
    scanner: &Scanner<'_>,
    keys: &[String],
    since: Timestamp,
) -> Result<Vec<BackfillCount>, DatabaseError> {
    let mut counts = BTreeMap::new();
    let mut aggregates = BTreeSet::new();
    statement!(
        READ_NEWEST_ENQUEUED = "
        SELECT max(d.event_created_at) FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d USING (lane_id)
         WHERE l.endpoint_id = $1 AND l.ordering_key = $2"
    );
    for key in keys {
        let newest: Option<Timestamp> = transaction
            .fetch_one(&READ_NEWEST_ENQUEUED, &[&scanner.subscription.endpoint_id, key])
            .await?
            .try_get(0)?;
        let mut next = Some(Cursor::before(since));
        while let Some(after) = next {
            let page = scanner.page(transaction, key, after).await?;
            next = page.events.last().filter(|_| !page.is_last).map(|event| event.cursor);
            for event in page.events.into_iter().filter(|event| !event.missing.is_empty()) {
                let created_at = event.cursor.created_at;
                let items = event.missing.len() as i64;
                let count = counts.entry(event.event_type.clone()).or_insert_with_key(|event_type| BackfillCount {
                    event_type: event_type.clone(),
                    items: 0,
                    aggregates: 0,
                    late: 0,
                    oldest_at: created_at,
                });
                count.items += items;
                count.aggregates += i64::from(aggregates.insert((event.event_type, event.aggregate_id)));
                count.late += if Some(created_at) < newest { items } else { 0 };
                count.oldest_at = count.oldest_at.min(created_at);
            }
        }
    }
    Ok(counts.into_values().collect())
}

/// Runs one step of `job` on a locked lane. `status` holds the job's cursor. Events newer than the job are not rate-limited.
pub(super) async fn fill_lane(
    transaction: &Transaction<'_>,
    scanner: &Scanner<'_>,
    job: &Job,
    status: &Row,
    lane: &Lane,
) -> Result<Progress, DatabaseError> {
    // The lane may have been held for an unrouted event that is older than the backfill's range.
    let start = Cursor::before(job.since.unwrap_or_default().min(lane.held_since));
    let mut cursor = saved_cursor(status, lane)?.unwrap_or(start);
    let page = scanner.page(transaction, &lane.ordering_key, cursor).await?;
    let mut is_complete = page.is_last;
    let mut progress = Progress::default();
    for event in &page.events {
        let is_backfilled = Some(event.cursor.created_at) < job.until;
        if is_backfilled && progress.done >= events_per_step(job) {
            is_complete = false;
            break;
        }
        let added = append(transaction, scanner, lane, progress.done + progress.taken_up, event).await?;
        if !is_backfilled {
            progress.taken_up += added;
        } else if event.is_filtered {
            *progress.skipped.entry("filtered").or_default() += 1;
        } else {
            progress.done += added;
        }
        cursor = event.cursor;
    }
    let added = progress.done + progress.taken_up;
    let held_since = (!is_complete).then_some(lane.held_since);
    move_ends(transaction, &[LaneEnd { lane_id: lane.lane_id, added, held_since }]).await?;
    let (lane_id, created_at) = (!is_complete).then_some((lane.lane_id, cursor.created_at)).unzip();
    statement!(
        SAVE_CURSOR = "
        UPDATE outbox_jobs SET after_lane_id = $2, after_event_at = $3, after_position = $4, after_event_id = $5,
               items_taken_up = items_taken_up + $6 WHERE job_id = $1"
    );
    transaction
        .run(
            &SAVE_CURSOR,
            &[&job.job_id, &lane_id, &created_at, &cursor.position, &cursor.event_id, &progress.taken_up],
        )
        .await?;
    Ok(progress)
}

fn saved_cursor(status: &Row, lane: &Lane) -> Result<Option<Cursor>, DatabaseError> {
    if status.try_get::<_, Option<i64>>("after_lane_id")? != Some(lane.lane_id) {
        return Ok(None);
    }
    let created_at = status.try_get("after_event_at")?;
    Ok(Some(match (status.try_get("after_position")?, status.try_get("after_event_id")?) {
        (Some(position), Some(event_id)) => Cursor { created_at, position, event_id },
        _ => Cursor::before(created_at),
    }))
}

/// Appends the next events to a locked lane that no job owns, and releases it after the last. Returns the deliveries added.
pub(super) async fn release_lane(
    transaction: &Transaction<'_>,
    scanner: &Scanner<'_>,
    lane: &Lane,
) -> Result<i64, DatabaseError> {
    let mut cursor = Cursor::before(lane.held_since);
    let mut added = 0;
    let mut is_complete = false;
    // `held_since` is the only saved cursor, so continue until it can advance.
    while !is_complete && cursor.created_at == lane.held_since {
        let page = scanner.page(transaction, &lane.ordering_key, cursor).await?;
        is_complete = page.is_last;
        for event in &page.events {
            added += append(transaction, scanner, lane, added, event).await?;
            cursor = event.cursor;
        }
    }
    let held_since = (!is_complete).then_some(cursor.created_at);
    move_ends(transaction, &[LaneEnd { lane_id: lane.lane_id, added, held_since }]).await?;
    Ok(added)
}

/// Stores the missing webhooks of an event after the `appended` deliveries of this transaction. Returns how many it added.
async fn append(
    transaction: &Transaction<'_>,
    scanner: &Scanner<'_>,
    lane: &Lane,
    appended: i64,
    event: &Scanned,
) -> Result<i64, DatabaseError> {
    let mut added = 0;
    statement!(APPEND_WEBHOOK = include_str!("sql/routed_append.sql"));
    for MissingWebhook { webhook, sends_payload } in &event.missing {
        let headers = scanner.subscription.stored_headers(webhook).map_err(DatabaseError::Unsuitable)?;
        let values: [&(dyn tokio_postgres::types::ToSql + Sync); 9] = [
            &event.cursor.event_id,
            &event.cursor.created_at,
            &webhook.name,
            &scanner.subscription.format,
            &headers,
            &(!sends_payload).then_some(&webhook.body[..]),
            &lane.lane_id,
            &(lane.last_seq + appended + added + 1),
            &scanner.subscription.endpoint_id,
        ];
        added += transaction.run(&APPEND_WEBHOOK, &values).await?.cast_signed();
    }
    Ok(added)
}
