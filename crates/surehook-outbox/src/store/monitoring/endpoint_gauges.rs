//! The measurements behind per-endpoint metrics.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};

/// The current state of one endpoint.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EndpointGauges {
    /// The endpoint's name.
    pub name: String,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Pending deliveries, without published events that await fan-out.
    pub pending: i64,
    /// The age of the oldest, among the 100 lanes due first and the 100 due last; 0 if there is none.
    pub oldest_pending_age_s: i64,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// The Unix time of the last successful delivery; 0 if there was none.
    pub last_success_s: i64,
}

/// Measures the `limit` oldest endpoints, so that a new one never displaces another, and counts the rest.
pub async fn read(client: &impl Sql, limit: u16) -> Result<(Vec<EndpointGauges>, i64), DatabaseError> {
    let limit = i64::from(limit);
    let mut endpoints = Vec::new();
    statement!(MEASURE_ENDPOINTS = include_str!("sql/endpoint_gauges.sql"));
    for row in client.fetch_all(&MEASURE_ENDPOINTS, &[&limit]).await? {
        endpoints.push(read_row!(row => EndpointGauges {
            name, is_paused, pending, oldest_pending_age_s, dead_letters, last_success_s,
        }));
    }
    statement!(COUNT_OMITTED = "SELECT greatest(count(*) - $1, 0) FROM endpoints WHERE state <> 'removed'");
    Ok((endpoints, client.fetch_one(&COUNT_OMITTED, &[&limit]).await?.try_get(0)?))
}
