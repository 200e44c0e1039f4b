//! The SQL of periodic maintenance and of the gauges.

use uuid::Uuid;

use super::{DatabaseError, Session, read_row};
pub use crate::compat::in_store_maintenance::*;

/// Creates missing weekly partitions and returns their number.
pub async fn ensure_partitions(session: &Session) -> Result<i32, DatabaseError> {
    Ok(session.query_one("SELECT outbox_ensure_partitions()", &[]).await?.get(0))
}

/// The result of [`cancel_removed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cancelled {
    /// The number of cancelled deliveries.
    pub deliveries: i64,
    /// False if some lanes were skipped because they were locked.
    pub all: bool,
}

/// Cancels the pending deliveries of all removed endpoints, or `of` one. Advances each lane's epoch, so results from
/// its current worker are discarded. Skips locked lanes, because waiting would block producers on the lanes already
/// locked here. May be repeated.
pub async fn cancel_removed(session: &Session, of: Option<Uuid>) -> Result<Cancelled, DatabaseError> {
    let deliveries: i64 = session
        .query_one(
            "WITH chosen AS (
                 SELECT l.lane_id, l.last_seq - l.done_seq AS pending FROM endpoints AS e JOIN outbox_lanes AS l ON l.endpoint_id = e.endpoint_id
                  WHERE e.state = 'removed' AND l.ready_at IS NOT NULL AND ($1::uuid IS NULL OR e.endpoint_id = $1)
                  ORDER BY l.lane_id FOR UPDATE OF l SKIP LOCKED
             ), cancelled AS (
                 UPDATE outbox_lanes AS l
                    SET done_seq = l.last_seq, ready_at = NULL, leased_until = NULL, owner = NULL, epoch = l.epoch + 1, attempts = 0, strikes = 0,
                        unanswered = 0, crashes = 0, may_have_arrived = false, first_tried_at = NULL, last_error = NULL, updated_at = now()
                   FROM chosen WHERE l.lane_id = chosen.lane_id
             )
             SELECT coalesce(sum(pending), 0)::bigint FROM chosen",
            &[&of],
        )
        .await?
        .get(0);
    // Cancelled replays become dead letters again.
    session
        .execute(
            "UPDATE outbox_dlq AS q SET state = 'dead', updated_at = now() FROM endpoints AS e
              WHERE e.endpoint_id = q.endpoint_id AND e.state = 'removed' AND q.state = 'replaying'",
            &[],
        )
        .await?;
    let left = "SELECT EXISTS (SELECT FROM endpoints AS e JOIN outbox_lanes AS l ON l.endpoint_id = e.endpoint_id
                                WHERE e.state = 'removed' AND l.ready_at IS NOT NULL AND ($1::uuid IS NULL OR e.endpoint_id = $1))";
    Ok(Cancelled { deliveries, all: !session.query_one(left, &[&of]).await?.get::<_, bool>(0) })
}

/// Makes lanes due whose wait is longer than any retry rule allows, which happens when the database clock is set back.
/// Returns their number.
pub async fn fix_ready_times(session: &Session) -> Result<u64, DatabaseError> {
    super::clock::WAITING_LANES.correct(session).await
}

/// Deletes the records of workers that were lost more than a day ago.
pub async fn forget_lost_workers(session: &Session) -> Result<u64, DatabaseError> {
    session.execute("DELETE FROM outbox_workers_lost WHERE lost_at < now() - interval '1 day'", &[]).await
}

/// Checks that the database responds.
pub async fn ping(session: &Session) -> Result<(), DatabaseError> {
    session.query_one("SELECT 1", &[]).await?;
    Ok(())
}

/// A snapshot of the outbox's gauges. The ages, dead letters and blocked lanes, which alert rules use, leave out the
/// endpoints with an owner.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Gauges {
    /// Deliveries that have not ended, plus published events that await fan-out.
    pub pending: i64,
    /// Lanes that have work.
    pub lanes_with_work: i64,
    /// The age of the oldest pending delivery in seconds, or 0. Samples each endpoint's first and last 100 lanes by due
    /// time.
    pub oldest_pending_age_s: f64,
    /// Dead letters in state `dead`.
    pub dead_letters: i64,
    /// Endpoints that are paused.
    pub endpoints_paused: i64,
    /// Workers with a heartbeat in the last 10 s.
    pub workers_alive: i64,
    /// Lanes of active endpoints that are due and unclaimed.
    pub lanes_due: i64,
    /// How long the most overdue of those lanes has been due in seconds, or 0.
    pub oldest_due_age_s: f64,
    /// Lanes that are blocked by a dead letter.
    pub lanes_blocked: i64,
    /// Workers that have a stalled loop, or were lost within the last day and not replaced.
    pub workers_stuck: i64,
    /// Jobs that are running.
    pub jobs_running: i64,
}

/// Reads the gauges; its cost grows with the lanes that have work and the staged events, not with deliveries or history.
pub async fn gauges(session: &Session) -> Result<Gauges, DatabaseError> {
    let row = session
        .query_one(
            "SELECT coalesce(sum(l.last_seq - l.done_seq), 0)::bigint + (SELECT count(*) FROM outbox_staged_events) AS pending, count(*) AS lanes_with_work,
                    coalesce(extract(epoch FROM clock_timestamp() - (SELECT staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 1)), 0)::float8 AS oldest_staged,
                    (SELECT coalesce(extract(epoch FROM clock_timestamp() - min(h.created_at)), 0)::float8
                       FROM (SELECT DISTINCT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL) AS w
                       JOIN endpoints AS p ON p.endpoint_id = w.endpoint_id AND p.owner IS NULL
                      CROSS JOIN LATERAL ((SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                                            WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL ORDER BY x.ready_at LIMIT 100)
                                           UNION
                                          (SELECT x.lane_id, x.done_seq FROM outbox_lanes AS x
                                            WHERE x.endpoint_id = w.endpoint_id AND x.ready_at IS NOT NULL ORDER BY x.ready_at DESC LIMIT 100)) AS o
                      CROSS JOIN LATERAL (SELECT d.created_at FROM outbox_deliveries AS d
                                           WHERE d.lane_id = o.lane_id AND d.seq = o.done_seq + 1 LIMIT 1) AS h) AS oldest,
                    count(*) FILTER (WHERE l.ready_at <= clock_timestamp() AND e.state = 'active') AS lanes_due,
                    coalesce(extract(epoch FROM clock_timestamp() - min(l.ready_at) FILTER (WHERE e.state = 'active' AND e.owner IS NULL AND l.ready_at <= clock_timestamp())), 0)::float8 AS oldest_due,
                    count(*) FILTER (WHERE l.ready_at = 'infinity' AND e.owner IS NULL) AS lanes_blocked,
                    (SELECT count(*) FROM outbox_dlq AS q WHERE state = 'dead'
                        AND NOT EXISTS (SELECT FROM endpoints AS p WHERE p.endpoint_id = q.endpoint_id AND p.owner IS NOT NULL)) AS dead_letters,
                    (SELECT count(*) FROM endpoints WHERE state = 'paused') AS endpoints_paused,
                    (SELECT count(*) FROM outbox_workers WHERE heartbeat_at > now() - interval '10 seconds') AS workers_alive,
                    (SELECT count(*) FROM outbox_workers WHERE stalled IS NOT NULL)
                      + (SELECT count(*) FROM outbox_workers_lost AS l
                          WHERE NOT EXISTS (SELECT FROM outbox_workers AS w
                                             WHERE w.worker_id = l.worker_id
                                                OR (split_part(w.node, ' (process ', 1) = split_part(l.node, ' (process ', 1) AND w.started_at >= l.heartbeat_at))) AS workers_stuck,
                    (SELECT count(*) FROM outbox_jobs WHERE state = 'running') AS jobs_running
               FROM outbox_lanes AS l
               LEFT JOIN endpoints AS e ON e.endpoint_id = l.endpoint_id
              WHERE l.ready_at IS NOT NULL",
            &[],
        )
        .await?;
    Ok(read_row!(row => Gauges {
        pending, lanes_with_work, dead_letters, endpoints_paused, workers_alive, workers_stuck, lanes_due,
        lanes_blocked, jobs_running;
        oldest_pending_age_s: row.get::<_, f64>("oldest").max(row.get("oldest_staged")).max(0.0),
        oldest_due_age_s: row.get::<_, f64>("oldest_due").max(0.0),
    }))
}

/// Indicators of whether vacuum is keeping up.
#[derive(Clone, Debug, PartialEq)]
pub struct Bloat {
    /// The age of the oldest open transaction in this database in seconds, or 0.
    pub oldest_transaction_s: f64,
    /// The number of dead row versions per table.
    pub dead_rows: Vec<(String, i64)>,
}

/// Reads the indicators for these tables of the current schema.
pub async fn bloat(session: &Session, tables: &[&str]) -> Result<Bloat, DatabaseError> {
    let rows = session
        .query(
            "SELECT t.name, coalesce(s.n_dead_tup, 0)::bigint AS dead,
                    (SELECT coalesce(extract(epoch FROM max(clock_timestamp() - xact_start)), 0)::float8 FROM pg_stat_activity
                      WHERE datname = current_database() AND pid <> pg_backend_pid()) AS oldest
               FROM unnest($1::text[]) AS t (name) LEFT JOIN pg_stat_user_tables AS s ON s.relid = to_regclass(t.name)
              ORDER BY t.name",
            &[&tables],
        )
        .await?;
    let oldest_transaction_s = rows.first().map_or(0.0, |row| row.get::<_, f64>("oldest").max(0.0));
    Ok(Bloat { oldest_transaction_s, dead_rows: rows.iter().map(|row| (row.get("name"), row.get("dead"))).collect() })
}
