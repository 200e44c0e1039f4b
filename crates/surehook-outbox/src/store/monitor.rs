//! Read-only queries for monitoring: current problems, overall progress, and the backlog of an endpoint.

use std::time::Duration;

use jiff::Timestamp;
use uuid::Uuid;

use super::{Database, DatabaseError, Plan, Sql, read_row};

/// A condition that needs an operator's attention.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Problem {
    /// `dead_letters`, `endpoint_gone`, `circuit_open`, `oldest_pending`, `workers_away` or `worker_stuck`.
    pub kind: String,
    /// The id of the endpoint or worker, or `outbox`.
    pub subject: String,
    /// The subject's name, or empty.
    pub name: String,
    /// A description for operators.
    pub details: String,
    /// Only replays remain, and they have not been delivered yet.
    pub is_recovering: bool,
}

/// Whether the outbox as a whole keeps up.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Progress {
    /// The database's current time.
    pub now: Timestamp,
    /// Pending deliveries of active endpoints.
    pub pending: i64,
    /// The age of the oldest, among the first 10,000 lanes; 0 if there is none.
    pub oldest_pending_age_s: f64,
    /// Work has been due for 30 seconds, and no worker was alive in that time.
    pub is_work_without_workers: bool,
}

/// The undelivered work of an endpoint.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backlog {
    /// Pending deliveries, plus published events that await fan-out.
    pub pending: i64,
    /// When the oldest was enqueued, among the first 10,000 lanes.
    pub oldest_pending_at: Option<Timestamp>,
    /// Lanes with pending deliveries.
    pub lanes_with_work: i64,
    /// Lanes blocked by a dead letter.
    pub lanes_blocked: i64,
    /// Lanes whose first delivery has failed at least once.
    pub lanes_failing: i64,
    /// Lanes in which new events wait for a backfill.
    pub lanes_held: i64,
    /// The latest error of a pending delivery.
    pub last_error: Option<String>,
    /// When that error was recorded.
    pub last_error_at: Option<Timestamp>,
    /// The earliest scheduled retry.
    pub next_try_at: Option<Timestamp>,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// The error of the newest dead letter.
    pub last_dead_error: Option<String>,
    /// When the newest dead letter failed.
    pub last_dead_at: Option<Timestamp>,
}

impl Backlog {
    /// The latest error of a pending delivery or a dead letter, with its time.
    pub fn latest_error(&self) -> Option<(Timestamp, &str)> {
        self.last_error_at.zip(self.last_error.as_deref()).max(self.last_dead_at.zip(self.last_dead_error.as_deref()))
    }
}

/// Lists current problems, including deliveries pending for longer than `pending_max` and workers lost for longer than
/// `lost_max`. Endpoints that receive only alerts are ignored, so that an alert never causes another. So are the
/// faults of endpoints with an owner, which are not the operator's to fix.
pub async fn problems(
    client: &impl Sql,
    pending_max: Duration,
    lost_max: Duration,
) -> Result<Vec<Problem>, DatabaseError> {
    let rows = client.query(PROBLEMS, &[&pending_max.as_secs_f64(), &lost_max.as_secs_f64()]).await?;
    rows.iter().map(|row| Ok(read_row!(row => Problem { kind, subject, name, details, is_recovering }))).collect()
}

/// Reads the overall progress in one statement.
pub async fn progress(client: &impl Sql) -> Result<Progress, DatabaseError> {
    let row = client.query_one(PROGRESS, &[]).await?;
    Ok(read_row!(row => Progress { now, pending, oldest_pending_age_s, is_work_without_workers }))
}

/// Reads the backlog of an endpoint in one statement.
pub async fn endpoint_backlog(client: &impl Sql, endpoint_id: Uuid) -> Result<Backlog, DatabaseError> {
    backlog_from_row(&client.query_one(BACKLOGS, &[&vec![endpoint_id]]).await?)
}

/// Reads the backlogs of these endpoints in one statement, in the same order.
pub async fn backlogs(database: &Database, endpoint_ids: &[Uuid]) -> Result<Vec<Backlog>, DatabaseError> {
    Plan::Indexed.query(database, BACKLOGS, &[&endpoint_ids]).await?.iter().map(backlog_from_row).collect()
}

fn backlog_from_row(row: &tokio_postgres::Row) -> Result<Backlog, DatabaseError> {
    Ok(read_row!(row => Backlog {
        pending, oldest_pending_at, lanes_with_work, lanes_blocked, lanes_failing, lanes_held, last_error,
        last_error_at, next_try_at, dead_letters, last_dead_error, last_dead_at,
    }))
}

/// A recursive CTE of the distinct `endpoint_id`s among some rows, and a final NULL. It reads one entry for each from
/// the index that has this order.
macro_rules! endpoints_with {
    ($name:literal, $rows:literal, $order:literal) => {
        concat!(
            $name,
            " AS ((SELECT endpoint_id FROM ",
            $rows,
            " ORDER BY ",
            $order,
            " LIMIT 1) UNION ALL
            SELECT (SELECT endpoint_id FROM ",
            $rows,
            " AND endpoint_id > p.endpoint_id ORDER BY ",
            $order,
            " LIMIT 1)
              FROM ",
            $name,
            " AS p WHERE p.endpoint_id IS NOT NULL), "
        )
    };
}

/// Runs every few seconds, so it skips idle endpoints and reads a bounded sample of the others: 1,000 dead letters, the
/// 100 lanes due first, and the 100 due last, which are blocked or backing off.
///
/// An open circuit counts from the failures that led to it, and waits for their fresh attempt. A delivery that had been
/// failing for longer has its own page. The circuit is ignored if another worker has succeeded since it
/// opened, either recently or after the circuit's own worker last sent a request.
const PROBLEMS: &str = concat!(
    "WITH RECURSIVE ",
    endpoints_with!("busy", "outbox_lanes WHERE ready_at IS NOT NULL", "endpoint_id, ready_at"),
    endpoints_with!("dead", "outbox_dlq WHERE state = 'dead' AND NOT is_outdated", "endpoint_id, cause"),
    endpoints_with!("replaying", "outbox_dlq WHERE state = 'replaying' AND NOT is_outdated", "endpoint_id"),
    "served AS NOT MATERIALIZED (
        SELECT endpoint_id, name, state, state_reason, gone_reason, owner FROM endpoints
         WHERE state <> 'removed' AND event_types IS DISTINCT FROM ARRAY['surehook.alert']
    ), watched AS NOT MATERIALIZED (
        SELECT endpoint_id, name, state, state_reason, gone_reason FROM served WHERE owner IS NULL
    ), responses AS NOT MATERIALIZED (
        SELECT w.endpoint_id, (
                   SELECT '; the last response was HTTP ' || (
                              SELECT a.status_code FROM outbox_attempts AS a WHERE a.lane_id = l.lane_id AND a.seq = l.done_seq + 1
                               ORDER BY a.attempt DESC LIMIT 1)
                     FROM (SELECT lane_id, done_seq, last_error, updated_at FROM outbox_lanes
                            WHERE endpoint_id = w.endpoint_id AND ready_at IS NOT NULL
                            ORDER BY ready_at DESC LIMIT 100) AS l
                    WHERE last_error IS NOT NULL ORDER BY updated_at DESC LIMIT 1) AS last
          FROM endpoints AS w
    ), staged AS (
        SELECT event_type, aggregate_id, aggregate_name, staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 100
    ), waiting AS (
        SELECT w.endpoint_id, outbox_oldest_head(array_agg(l.lane_id), array_agg(l.done_seq)) AS since FROM busy AS w
         CROSS JOIN LATERAL ((SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                               WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL ORDER BY x.ready_at LIMIT 100)
                              UNION
                             (SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                               WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL ORDER BY x.ready_at DESC LIMIT 100)) AS l
         GROUP BY w.endpoint_id
        UNION ALL
        SELECT m.endpoint_id, s.staged_at FROM staged AS s, outbox_matching_endpoints(s.event_type, s.aggregate_id, s.aggregate_name) AS m
         WHERE s.staged_at < now() - $1 * interval '1 second'
    )
    SELECT 'dead_letters' AS kind, w.endpoint_id::text AS subject, w.name AS name, q.letters = 0 AS is_recovering,
           CASE q.letters WHEN 0 THEN format('endpoint %s has replayed dead letters that are not delivered yet', w.name)
           ELSE format('endpoint %s has %s (%s); the latest failed at %s', w.name,
                       CASE q.letters WHEN 1 THEN '1 dead letter' WHEN 1001 THEN 'more than 1000 dead letters' ELSE q.letters || ' dead letters' END,
                       q.reasons, concat(to_char(q.last_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI'), ' UTC', (
                           SELECT ' with HTTP ' || last_status_code FROM outbox_dlq
                            WHERE endpoint_id = w.endpoint_id AND state = 'dead' AND failed_at = q.last_at LIMIT 1))) END AS details
      FROM (SELECT endpoint_id FROM dead UNION SELECT endpoint_id FROM replaying) AS f
      JOIN watched AS w ON w.endpoint_id = f.endpoint_id CROSS JOIN LATERAL (
               SELECT count(*) AS letters, string_agg(DISTINCT reason, ', ') AS reasons, max(failed_at) AS last_at
                 FROM (SELECT reason, failed_at FROM outbox_dlq WHERE endpoint_id = f.endpoint_id AND state = 'dead' AND NOT is_outdated
                        ORDER BY failed_at DESC LIMIT 1001) AS x
           ) AS q
    UNION ALL
    SELECT 'endpoint_gone', endpoint_id::text, name, false, format('endpoint %s is paused: %s', name, state_reason)
      FROM watched WHERE state = 'paused' AND outbox_is_gone(state_reason, gone_reason)
    UNION ALL
    SELECT 'circuit_open', w.endpoint_id::text, w.name, false,
           format('endpoint %s has been unavailable since %s; deliveries wait until a probe succeeds%s', w.name,
                  to_char(min(o.opened_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC',
                  (SELECT r.last FROM responses AS r WHERE r.endpoint_id = w.endpoint_id))
      FROM (SELECT endpoint_id, worker_id, opened_at, updated_at FROM outbox_windows
             WHERE opened_at IS NOT NULL OFFSET 0) AS o
     CROSS JOIN LATERAL (SELECT endpoint_id, name FROM watched WHERE endpoint_id = o.endpoint_id AND state = 'active' OFFSET 0) AS w
      JOIN outbox_workers AS k ON k.worker_id = o.worker_id
     WHERE least(o.opened_at, (
               SELECT min(a.started_at)
                 FROM (SELECT lane_id, done_seq FROM outbox_lanes WHERE endpoint_id = o.endpoint_id AND ready_at IS NOT NULL
                        ORDER BY ready_at LIMIT 100) AS l
                CROSS JOIN LATERAL (SELECT started_at FROM outbox_attempts
                                     WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 AND attempt = 1 AND outcome <> 'gone'
                                       AND started_at > o.opened_at - interval '90 seconds' LIMIT 1) AS a
           )) < clock_timestamp() - interval '65 seconds'
       AND NOT EXISTS (SELECT FROM endpoint_successes AS s WHERE s.endpoint_id = o.endpoint_id AND s.last_success_at > o.opened_at
                        AND s.last_success_at > least(o.updated_at, clock_timestamp() - interval '2 minutes'))
     GROUP BY w.endpoint_id, w.name
    UNION ALL
    SELECT 'oldest_pending', w.endpoint_id::text, w.name, false,
           format('endpoint %s has had a delivery pending since %s%s', w.name,
                  to_char(x.since AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC',
                  CASE w.state WHEN 'paused' THEN '; the endpoint is paused, and delivery is stopped until you resume it'
                               ELSE (SELECT r.last FROM responses AS r WHERE r.endpoint_id = w.endpoint_id) END)
      FROM watched AS w JOIN (SELECT endpoint_id, min(since) AS since FROM waiting GROUP BY endpoint_id) AS x ON x.endpoint_id = w.endpoint_id
     WHERE x.since < clock_timestamp() - $1 * interval '1 second'
    UNION ALL
    SELECT 'oldest_pending', 'outbox', min(w.name), false,
           format('published events have awaited fan-out since %s', to_char(min(s.staged_at) AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC')
      FROM staged AS s, outbox_matching_endpoints(s.event_type, s.aggregate_id, s.aggregate_name) AS m
      JOIN served AS w ON w.endpoint_id = m.endpoint_id
     WHERE s.staged_at < now() - $1 * interval '1 second' AND w.owner IS NOT NULL HAVING count(*) > 0
    UNION ALL
    SELECT 'workers_away', 'outbox', '', false, 'deliveries are due, and no worker has been alive for 30 seconds'
     WHERE EXISTS (SELECT 1 FROM busy AS b
                    WHERE (SELECT state FROM served WHERE endpoint_id = b.endpoint_id) = 'active'
                      AND (SELECT min(ready_at) FROM outbox_lanes WHERE endpoint_id = b.endpoint_id AND ready_at IS NOT NULL)
                          < clock_timestamp() - interval '30 seconds'
                   UNION ALL SELECT 1 FROM staged WHERE staged_at < clock_timestamp() - interval '30 seconds')
       AND NOT EXISTS (SELECT 1 FROM outbox_workers WHERE heartbeat_at > clock_timestamp() - interval '30 seconds')
    UNION ALL
    SELECT 'worker_stuck', worker_id::text, node, false, format('worker %s is running, but its %s loop is stalled or keeps failing', node, stalled)
      FROM outbox_workers WHERE stalled IS NOT NULL
    UNION ALL
    SELECT 'worker_stuck', l.worker_id::text, l.node, false,
           format('worker %s has sent no heartbeat since %s; other workers took over its lanes', l.node,
                  to_char(l.heartbeat_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI') || ' UTC')
      FROM outbox_workers_lost AS l
     WHERE l.lost_at < clock_timestamp() - $2 * interval '1 second'
       AND NOT EXISTS (SELECT FROM outbox_workers AS w
                        WHERE w.worker_id = l.worker_id
                           OR (split_part(w.node, ' (process ', 1) = split_part(l.node, ' (process ', 1) AND w.started_at >= l.heartbeat_at))"
);

/// Endpoints with an owner have their own sample, so that their backlogs hide no other.
const PROGRESS: &str = "
    WITH waiting AS (
        (SELECT l.lane_id, l.done_seq, l.last_seq, l.ready_at, e.owner FROM outbox_lanes AS l JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
          WHERE l.ready_at IS NOT NULL AND e.state = 'active' AND e.owner IS NULL LIMIT 10000)
        UNION ALL
        (SELECT l.lane_id, l.done_seq, l.last_seq, l.ready_at, e.owner FROM outbox_lanes AS l JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
          WHERE l.ready_at IS NOT NULL AND e.state = 'active' AND e.owner IS NOT NULL LIMIT 10000)
    ), staged AS (
        SELECT count(*) AS events, min(staged_at) AS since FROM (SELECT staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 10000) AS s
    ), heads AS (
        SELECT outbox_oldest_head(array_agg(lane_id), array_agg(done_seq)) AS since FROM waiting WHERE owner IS NULL
    )
    SELECT clock_timestamp() AS now,
           (SELECT coalesce(sum(last_seq - done_seq), 0)::bigint FROM waiting) + staged.events AS pending,
           coalesce(extract(epoch FROM clock_timestamp() - least(heads.since, staged.since)), 0)::float8 AS oldest_pending_age_s,
           least((SELECT min(ready_at) FROM waiting), staged.since, 'infinity') < clock_timestamp() - interval '30 seconds'
             AND NOT EXISTS (SELECT FROM outbox_workers WHERE heartbeat_at > clock_timestamp() - interval '30 seconds') AS is_work_without_workers
      FROM staged, heads";

const BACKLOGS: &str = "
    WITH staged AS MATERIALIZED (
        SELECT m.endpoint_id, sum(s.events) AS events, min(s.since) AS since
          FROM (SELECT event_type, aggregate_id, aggregate_name, count(*) AS events, min(staged_at) AS since
                  FROM outbox_staged_events WHERE staged_id > 0 GROUP BY 1, 2, 3) AS s,
               outbox_matching_endpoints(s.event_type, s.aggregate_id, s.aggregate_name) AS m
         GROUP BY 1
    )
    SELECT (coalesce(lanes.queued, 0) + coalesce(staged.events, 0))::bigint AS pending,
           lanes.lanes_with_work, lanes.lanes_failing, lanes.lanes_blocked, lanes.next_try_at,
           failing.last_error, failing.last_error_at, dead.last_dead_error, dead.last_dead_at,
           least(heads.since, staged.since) AS oldest_pending_at,
           (SELECT count(cause) FROM outbox_dlq WHERE endpoint_id = p.id AND state = 'dead') AS dead_letters,
           (SELECT count(*) FROM outbox_lanes WHERE endpoint_id = p.id AND held_since IS NOT NULL) AS lanes_held
      FROM unnest($1::uuid[]) WITH ORDINALITY AS p (id, n)
      LEFT JOIN staged ON staged.endpoint_id = p.id
     CROSS JOIN LATERAL (
               SELECT sum(last_seq - done_seq) AS queued, count(*) AS lanes_with_work, count(last_error) AS lanes_failing,
                      count(*) FILTER (WHERE ready_at = 'infinity') AS lanes_blocked,
                      min(ready_at) FILTER (WHERE attempts > 0 AND owner IS NULL AND ready_at < 'infinity') AS next_try_at
                 FROM outbox_lanes WHERE endpoint_id = p.id AND ready_at IS NOT NULL) AS lanes
     CROSS JOIN LATERAL (
               SELECT outbox_oldest_head(array_agg(lane_id), array_agg(done_seq)) AS since
                 FROM (SELECT lane_id, done_seq FROM outbox_lanes WHERE endpoint_id = p.id AND ready_at IS NOT NULL
                        ORDER BY ready_at LIMIT 10000) AS l) AS heads
      LEFT JOIN LATERAL (
               SELECT last_error, updated_at AS last_error_at FROM outbox_lanes
                WHERE endpoint_id = p.id AND ready_at IS NOT NULL AND last_error IS NOT NULL ORDER BY updated_at DESC LIMIT 1) AS failing ON true
      LEFT JOIN LATERAL (
               SELECT coalesce(last_error, reason) AS last_dead_error, failed_at AS last_dead_at FROM outbox_dlq
                -- An equality would allow a scan of all dead letters by time, which is slow for an endpoint that has none.
                WHERE endpoint_id BETWEEN p.id AND p.id AND state = 'dead' ORDER BY endpoint_id DESC, failed_at DESC LIMIT 1) AS dead ON true
     ORDER BY p.n";
