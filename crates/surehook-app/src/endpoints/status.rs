//! The backlog of an endpoint, and its concurrency at each worker.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_runtime::{DatabaseError, RunStatement as _, Session, read_row, statement};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::health::alerts::AlertView;
use crate::health::sql::monitor::Backlog;

/// An endpoint's undelivered work.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BacklogView {
    /// Pending deliveries, plus published events that await fan-out.
    pub pending: i64,
    pub oldest_pending_at: Option<Timestamp>,
    /// Lanes with pending deliveries.
    pub(crate) lanes_with_work: i64,
    /// Lanes blocked by a dead letter.
    pub lanes_blocked: i64,
    /// Lanes whose first delivery has failed at least once.
    pub(crate) lanes_failing: i64,
    /// Lanes in which new events wait for a backfill.
    pub lanes_held: i64,
    /// The latest error of a pending delivery.
    pub(crate) last_error: Option<String>,
    pub(crate) last_error_at: Option<Timestamp>,
    /// The earliest scheduled retry.
    pub next_try_at: Option<Timestamp>,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// Its open alerts.
    pub alerts: Vec<AlertView>,
}

impl BacklogView {
    pub(super) fn new(backlog: Backlog, alerts: Vec<AlertView>) -> Self {
        Self {
            pending: backlog.pending,
            oldest_pending_at: backlog.oldest_pending_at,
            lanes_with_work: backlog.lanes_with_work,
            lanes_blocked: backlog.lanes_blocked,
            lanes_failing: backlog.lanes_failing,
            lanes_held: backlog.lanes_held,
            last_error: backlog.last_error,
            last_error_at: backlog.last_error_at,
            next_try_at: backlog.next_try_at,
            dead_letters: backlog.dead_letters,
            alerts,
        }
    }
}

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
