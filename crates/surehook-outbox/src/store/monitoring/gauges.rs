//! The measurements behind the health check and the metrics of the whole outbox.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, read_row, statement};

/// Checks that the database responds.
pub async fn ping(session: &Session) -> Result<(), DatabaseError> {
    statement!(PING = "SELECT 1");
    session.fetch_one(&PING, &[]).await?;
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
    statement!(READ_GAUGES = include_str!("sql/gauges.sql"));
    let row = session.fetch_one(&READ_GAUGES, &[]).await?;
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
    statement!(
        READ_BLOAT = "
        SELECT t.name, coalesce(s.n_dead_tup, 0)::bigint AS dead,
               (SELECT coalesce(extract(epoch FROM max(clock_timestamp() - xact_start)), 0)::float8
                  FROM pg_stat_activity
                 WHERE datname = current_database() AND pid <> pg_backend_pid()) AS oldest
          FROM unnest($1::text[]) AS t (name) LEFT JOIN pg_stat_user_tables AS s ON s.relid = to_regclass(t.name)
         ORDER BY t.name"
    );
    let rows = session.fetch_all(&READ_BLOAT, &[&tables]).await?;
    let oldest_transaction_s = rows.first().map_or(0.0, |row| row.get::<_, f64>("oldest").max(0.0));
    Ok(Bloat { oldest_transaction_s, dead_rows: rows.iter().map(|row| (row.get("name"), row.get("dead"))).collect() })
}
