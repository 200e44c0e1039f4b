//! The measurements behind per-endpoint metrics.

use surehook_core::telemetry::endpoints::EndpointGauges;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};

/// Measures the `limit` oldest endpoints, so that a new one never displaces another, and counts the rest.
pub async fn read(client: &impl Sql, limit: u16) -> Result<(Vec<EndpointGauges>, i64), DatabaseError> {
    let limit = i64::from(limit);
    let mut endpoints = Vec::new();
    statement!(MEASURE_ENDPOINTS = include_str!("endpoint_gauges.sql"));
    for row in client.fetch_all(&MEASURE_ENDPOINTS, &[&limit]).await? {
        endpoints.push(read_row!(row => EndpointGauges {
            name, is_paused, pending, oldest_pending_age_s, dead_letters, last_success_s,
        }));
    }
    statement!(COUNT_OMITTED = "SELECT greatest(count(*) - $1, 0) FROM endpoints WHERE state <> 'removed'");
    Ok((endpoints, client.fetch_one(&COUNT_OMITTED, &[&limit]).await?.try_get(0)?))
}
