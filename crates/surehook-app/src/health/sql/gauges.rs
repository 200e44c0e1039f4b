//! The measurements behind the health check and the metrics of the whole outbox.

use surehook_core::telemetry::metrics::{Bloat, Gauges};
use surehook_runtime::{DatabaseError, RunStatement as _, Session, read_row, statement};

/// Checks that the database responds.
pub async fn ping(session: &Session) -> Result<(), DatabaseError> {
    statement!(PING = "SELECT 1");
    session.fetch_one(&PING, &[]).await?;
    Ok(())
}

/// Reads the gauges; its cost grows with the lanes that have work and the staged events, not with deliveries or history.
pub async fn gauges(session: &Session) -> Result<Gauges, DatabaseError> {
    statement!(READ_GAUGES = include_str!("gauges.sql"));
    let row = session.fetch_one(&READ_GAUGES, &[]).await?;
    Ok(read_row!(row => Gauges {
        pending, lanes_with_work, dead_letters, endpoints_paused, workers_alive, workers_stuck, lanes_due,
        lanes_blocked, jobs_running;
        oldest_pending_age_s: row.get::<_, f64>("oldest").max(row.get("oldest_staged")).max(0.0),
        oldest_due_age_s: row.get::<_, f64>("oldest_due").max(0.0),
    }))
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
