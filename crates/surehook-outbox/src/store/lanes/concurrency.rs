//! Stores each worker's concurrency limits and circuit states for status output, alerts and metrics.

use std::time::Duration;

use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};
use uuid::Uuid;

use crate::store::column;

/// One endpoint as one worker sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConcurrencyState {
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// The number of lanes in flight.
    pub in_flight: usize,
    /// The concurrency limit.
    pub in_flight_limit: usize,
    /// Consecutive transient failures.
    pub silences_in_a_row: u32,
    /// How long the circuit has been open, or `None` if it is closed.
    pub open_for: Option<Duration>,
    /// The time until the next probe, or `None` if the circuit is closed.
    pub probe_in: Option<Duration>,
}

impl ConcurrencyState {
    /// Whether the states are equal apart from their timers.
    pub fn looks_like(&self, other: &Self) -> bool {
        let shape =
            |state: &Self| (state.in_flight, state.in_flight_limit, state.silences_in_a_row, state.open_for.is_some());
        shape(self) == shape(other)
    }
}

/// Stores the `changed` states and deletes those of the `forgotten` endpoints. May be repeated.
pub async fn write(
    session: &Session,
    worker: Uuid,
    changed: &[ConcurrencyState],
    forgotten: &[Uuid],
) -> Result<(), DatabaseError> {
    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    let ms = |duration: Option<Duration>| duration.map(|d| i64::try_from(d.as_millis()).unwrap_or(i64::MAX));
    if !changed.is_empty() {
        statement!(STORE_STATES = include_str!("sql/concurrency_store.sql"));
        session
            .run(
                &STORE_STATES,
                &[
                    &worker,
                    &column(changed, |s| s.endpoint_id),
                    &column(changed, |s| count(s.in_flight)),
                    &column(changed, |s| count(s.in_flight_limit)),
                    &column(changed, |s| i64::from(s.silences_in_a_row)),
                    &column(changed, |s| ms(s.open_for)),
                    &column(changed, |s| ms(s.probe_in)),
                ],
            )
            .await?;
    }
    if !forgotten.is_empty() {
        statement!(FORGET_ENDPOINTS = "DELETE FROM outbox_windows WHERE worker_id = $1 AND endpoint_id = ANY ($2)");
        session.run(&FORGET_ENDPOINTS, &[&worker, &forgotten]).await?;
    }
    Ok(())
}

/// Deletes the states of workers that are no longer registered.
pub async fn sweep(session: &Session) -> Result<u64, DatabaseError> {
    statement!(
        DELETE_ORPHANED_STATES = "
        DELETE FROM outbox_windows AS w
         WHERE NOT EXISTS (SELECT FROM outbox_workers AS k WHERE k.worker_id = w.worker_id)
           AND w.updated_at < now() - interval '1 minute'"
    );
    session.run(&DELETE_ORPHANED_STATES, &[]).await
}
