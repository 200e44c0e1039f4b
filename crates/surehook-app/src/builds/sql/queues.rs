//! Gathers the builds that share a CI server's queue, and records their progress.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::{BuildTarget, QUEUE_WAIT_MAX, Queue, QueueEntry};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::ExpectedBuild;
use super::statuses::read_state;

const ENTRIES_MAX: u32 = 10_000;
/// A build's usual duration is the median of this many.
const DURATIONS_MAX: u32 = 9;

/// Stores the time of the status that decides a build's state. Idempotent.
pub(crate) async fn record_progress(
    database: &Database,
    build: &ExpectedBuild,
    at: Timestamp,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_PROGRESS = "
        UPDATE expected_builds SET progressed_at = $3
         WHERE event_id = $1 AND endpoint_id = $2 AND progressed_at IS DISTINCT FROM $3"
    );
    database.session().await?.run(&RECORD_PROGRESS, &[&build.push.event_id, &build.endpoint_id, &at]).await.map(drop)
}

/// The builds of these endpoints that can share a queue with those delivered from `first` to `last`.
///
/// A read of a forge counts only if it ended before `as_of`, because the check that started then has not seen a later one.
pub(crate) async fn read(
    database: &Database,
    endpoint_ids: &[Uuid],
    (first, last): (Timestamp, Timestamp),
    as_of: Timestamp,
) -> Result<Queue, DatabaseError> {
    statement!(
        READ_QUEUE = include_str!("queues_read.sql"),
        ENTRIES_MAX,
        DURATIONS_MAX,
        WAIT_MAX_S = QUEUE_WAIT_MAX.as_secs()
    );
    let params: Params<'_> = &[&endpoint_ids, &first, &last, &as_of];
    let entries = fetch_planned(Plan::Custom, database, &READ_QUEUE, params)
        .await?
        .iter()
        .map(entry)
        .collect::<Result<_, _>>()?;
    Ok(Queue { entries, as_of })
}

fn entry(row: &Row) -> Result<QueueEntry, DatabaseError> {
    let ref_name = String::from_utf8_lossy(row.try_get("ref")?).into_owned();
    let push =
        read_row!(row => BuildTarget { event_id, repository_id, after_sha, commit_sha, sequence, pushed_at; ref_name });
    let state = read_state(row)?;
    let usual_duration = SignedDuration::from_secs(row.try_get("usual_duration_s")?);
    Ok(read_row!(row => QueueEntry {
        endpoint_id, delivered_at, started_at, progressed_at, decided_by, known_until, is_read_requested;
        push, state, usual_duration
    }))
}
