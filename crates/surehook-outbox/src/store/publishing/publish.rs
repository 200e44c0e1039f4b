//! Stages an event in the caller's transaction with `outbox_publish_json`, whose definition is in `schema.sql`.
//!
//! # Why producers do not block each other
//!
//! Transactions A and B both publish an event about `order-17`. Each inserts its own row into `outbox_staged_events`,
//! with an id from a sequence. Neither touches the lane of `order-17`, so B can commit while A stays open. A worker
//! later gives each committed event its number in the lane; see `staged`.
//!
//! The price is that these two events can arrive in either order. `enqueue` makes the opposite choice: it locks the lane
//! in the producer's transaction. Here, B waits for A only if both use the same idempotency key, or for the
//! moment in which both commit and notify an idle worker.

use surehook_runtime::postgres::schema::with_and_without_schema;
use surehook_runtime::{DatabaseError, RunStatement as _, Schema, Sql, statement};
use uuid::Uuid;

use super::enqueue::NewEvent;

pub(crate) async fn stage(
    transaction: &impl Sql,
    schema: Option<&Schema>,
    event: &NewEvent<'_>,
) -> Result<Uuid, DatabaseError> {
    let NewEvent { event_type, aggregate_id, payload, event_id, aggregate_name, ordering_key, idempotency_key } = event;
    let row = transaction
        .fetch_one(
            &publish_event(schema),
            &[event_type, aggregate_id, payload, event_id, ordering_key, idempotency_key, aggregate_name],
        )
        .await?;
    Ok(row.try_get(0)?)
}

#[cfg(feature = "sqlx")]
pub(crate) async fn stage_sqlx(
    connection: &mut sqlx::PgConnection,
    schema: Option<&Schema>,
    event: &NewEvent<'_>,
) -> Result<Uuid, sqlx::Error> {
    // Only the schema's name varies, and it is quoted.
    sqlx::query_scalar(sqlx::AssertSqlSafe(publish_event(schema).text()))
        .bind(event.event_type)
        .bind(event.aggregate_id)
        .bind(event.payload)
        .bind(event.event_id)
        .bind(event.ordering_key)
        .bind(event.idempotency_key)
        .bind(event.aggregate_name)
        .fetch_one(connection)
        .await
}

statement! {
    fn publish_event(schema: Option<&Schema>)
        = "SELECT {prefix}outbox_publish_json($1, $2, convert_from($3, 'UTF8'), $4, $5, $6, $7)",
        prefix = schema.map(|schema| schema.quoted() + ".").unwrap_or_default();
    shapes = with_and_without_schema(publish_event);
}
