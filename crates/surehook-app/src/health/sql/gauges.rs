//! The measurements behind the health check and the metrics of the whole outbox.

use surehook_core::model::alerts::delivery::{DeliveryFacts, EndpointFacts};
use surehook_core::telemetry::metrics::{Bloat, Gauges};
use surehook_runtime::{DatabaseError, RunStatement as _, Session, read_row, statement};

/// Checks that the database responds.
pub async fn ping(session: &Session) -> Result<(), DatabaseError> {
    statement!(PING = "SELECT 1");
    session.fetch_one(&PING, &[]).await?;
    Ok(())
}

/// Completes the gauges. `endpoints` are those that have their own metrics.
pub async fn gauges(
    session: &Session,
    delivery: DeliveryFacts,
    endpoints: Vec<EndpointFacts>,
) -> Result<Gauges, DatabaseError> {
    statement!(
        COUNT_OTHERS = "
        SELECT count(*) FILTER (WHERE state = 'paused') AS endpoints_paused,
               greatest(count(*) - $1, 0) AS endpoints_omitted,
               (SELECT count(*) FROM outbox_jobs WHERE state = 'running') AS jobs_running
          FROM endpoints WHERE state <> 'removed'"
    );
    let shown = i64::try_from(endpoints.len()).unwrap_or(i64::MAX);
    let row = session.fetch_one(&COUNT_OTHERS, &[&shown]).await?;
    Ok(read_row!(row => Gauges { endpoints_paused, endpoints_omitted, jobs_running; delivery, endpoints }))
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
