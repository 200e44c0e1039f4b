//! Gathers the builds that share a CI server's queue, and records their progress.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::{BuildTarget, QUEUE_WAIT_MAX, Queue, QueueEntry};
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::ExpectedBuild;
use super::statuses::read_state;

const ENTRIES_MAX: u32 = 10_000;
/// A build's usual duration is the median of this many.
const DURATIONS_MAX: u32 = 9;

/// Stores the time of the status that decides a build's state. Idempotent.
pub async fn record_progress(database: &Database, build: &ExpectedBuild, at: Timestamp) -> Result<(), DatabaseError> {
    let sql = "UPDATE expected_builds SET progressed_at = $3
                WHERE event_id = $1 AND endpoint_id = $2 AND progressed_at IS DISTINCT FROM $3";
    database.session().await?.execute(sql, &[&build.push.event_id, &build.endpoint_id, &at]).await.map(drop)
}

/// The builds of these endpoints that can share a queue with those delivered from `first` to `last`.
///
/// A read of a forge counts only if it ended before `as_of`, because the check that started then has not seen a later one.
/// A repository without finished builds takes its usual duration from the endpoint's other builds in this period.
pub async fn read(
    database: &Database,
    endpoint_ids: &[Uuid],
    (first, last): (Timestamp, Timestamp),
    as_of: Timestamp,
) -> Result<Queue, DatabaseError> {
    let wait = format!("interval '{} seconds'", QUEUE_WAIT_MAX.as_secs());
    let sql = format!(
        "WITH recent AS MATERIALIZED (
             SELECT endpoint_id, event_id, repository_id, ref, after_sha, commit_sha, sequence, pushed_at, delivered_at, state,
                    started_at, progressed_at, decided_by, forge_read_at, forge_tried_at
               FROM expected_builds
              WHERE endpoint_id = ANY ($1) AND delivered_at BETWEEN $2::timestamptz - {wait} AND $3::timestamptz + {wait}
              ORDER BY delivered_at DESC LIMIT {ENTRIES_MAX}
         ), of_endpoint AS (
             SELECT endpoint_id, percentile_disc(0.5) WITHIN GROUP (ORDER BY progressed_at - started_at) AS duration
               FROM recent WHERE state = 'finished' GROUP BY endpoint_id
         )
         SELECT b.endpoint_id, b.event_id, b.repository_id, b.ref, b.after_sha, b.commit_sha, b.sequence, b.pushed_at,
                b.delivered_at, b.state, b.started_at, b.progressed_at, b.decided_by,
                coalesce(CASE WHEN b.state = 'running' THEN extract(epoch FROM coalesce(
                    (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY duration)
                       FROM (SELECT f.progressed_at - f.started_at AS duration FROM expected_builds AS f
                              WHERE f.repository_id = b.repository_id AND f.endpoint_id = b.endpoint_id
                                AND f.state = 'finished' AND f.progressed_at IS NOT NULL
                              ORDER BY f.progressed_at DESC LIMIT {DURATIONS_MAX}) AS durations),
                    e.duration)) END, 0)::bigint AS usual_duration_s,
                CASE WHEN m.connection_id IS NOT NULL THEN greatest(
                    CASE WHEN b.forge_tried_at <= $4::timestamptz THEN b.forge_read_at END,
                    CASE WHEN q.requested_at IS NULL AND q.changed_at <= $4 THEN q.started_at END,
                    to_timestamp(0)) END AS known_until,
                coalesce(q.requested_at > now() - interval '1 minute' OR q.changed_at > $4, false) AS is_read_requested
           FROM recent AS b
           LEFT JOIN of_endpoint AS e USING (endpoint_id)
           LEFT JOIN remotes AS m ON m.repository_id = b.repository_id
           LEFT JOIN status_reads AS q ON q.repository_id = b.repository_id AND q.sha = b.commit_sha
          WHERE b.state IN ('expected', 'running', 'missing') OR b.progressed_at >= $2"
    );
    let params: Params<'_> = &[&endpoint_ids, &first, &last, &as_of];
    let entries = Plan::Custom.query(database, &sql, params).await?.iter().map(entry).collect::<Result<_, _>>()?;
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
