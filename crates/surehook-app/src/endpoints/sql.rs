//! Reads an endpoint's concurrency at each worker, and the ends of its lanes.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Session, read_row, statement};
use utoipa::ToSchema;
use uuid::Uuid;

/// One worker's concurrency limit and circuit breaker for an endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ConcurrencyView {
    /// The worker's host and process.
    pub node: String,
    pub in_flight: i32,
    pub in_flight_limit: i32,
    /// Consecutive transient failures.
    pub silences_in_a_row: i64,
    /// `closed`, or `open` while only probes are sent.
    pub(crate) circuit: String,
    pub opened_at: Option<Timestamp>,
    pub next_probe_at: Option<Timestamp>,
    pub(crate) updated_at: Timestamp,
}

/// The states of an endpoint at all registered workers.
pub(super) async fn concurrency(session: &Session, endpoint_id: Uuid) -> Result<Vec<ConcurrencyView>, DatabaseError> {
    statement!(
        LIST_STATES = "
        SELECT k.node, w.in_flight, w.in_flight_limit, w.silences_in_a_row, w.circuit, w.opened_at, w.next_probe_at,
               w.updated_at
          FROM outbox_windows AS w JOIN outbox_workers AS k ON k.worker_id = w.worker_id
         WHERE w.endpoint_id = $1 ORDER BY k.node, w.worker_id"
    );
    let rows = session.fetch_all(&LIST_STATES, &[&endpoint_id]).await?;
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => ConcurrencyView {
            node, in_flight, in_flight_limit, silences_in_a_row, circuit, opened_at, next_probe_at, updated_at,
        }))
    };
    rows.iter().map(read).collect()
}

/// The last delivery of each of the 100 lanes that are due last, which begin with the blocked and parked ones.
pub(super) async fn last_of_lanes(database: &Database, endpoint_id: Uuid) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_LAST_OF_LANES = "
        SELECT d.delivery_id
          FROM (SELECT lane_id, last_seq FROM outbox_lanes WHERE endpoint_id = $1 AND ready_at IS NOT NULL
                 ORDER BY ready_at DESC LIMIT 100) AS l,
               LATERAL (SELECT delivery_id FROM outbox_deliveries
                         WHERE lane_id = l.lane_id AND seq = l.last_seq LIMIT 1) AS d"
    );
    database.session().await?.fetch_column(&LIST_LAST_OF_LANES, &[&endpoint_id]).await
}
