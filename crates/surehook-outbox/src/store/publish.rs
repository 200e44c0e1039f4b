//! Publishing an event in the caller's transaction: the Rust side of `outbox_publish`.

use uuid::Uuid;

use super::enqueue::NewEvent;
use super::{DatabaseError, Sql};

const PUBLISH: &str = "SELECT outbox_publish($1, $2, convert_from($3, 'UTF8')::jsonb, $4, $5, $6, $7)";

/// Publishes an event and returns its id, or the id of the event that first used its idempotency key. The event is delivered
/// if and only if the transaction commits. A [`Worker`](crate::Worker) in any process picks it up without a wake-up call.
///
/// Unlike [`enqueue`](crate::enqueue()), this waits for no other transaction, unless both use the same idempotency key. The
/// payload passes through `jsonb`, which keeps values but not whitespace or key order.
///
/// # Errors
///
/// Every error aborts the transaction. SQLSTATE class 22 means an invalid argument or invalid JSON, and 54000 a payload of
/// more than 1 MiB.
pub async fn publish(transaction: &impl Sql, event: &NewEvent<'_>) -> Result<Uuid, DatabaseError> {
    let NewEvent { event_type, aggregate_id, payload, event_id, aggregate_name, ordering_key, idempotency_key } = event;
    let row = transaction
        .query_one(
            PUBLISH,
            &[event_type, aggregate_id, payload, event_id, ordering_key, idempotency_key, aggregate_name],
        )
        .await?;
    Ok(row.try_get(0)?)
}

/// Like [`publish`], in a transaction of sqlx (`&mut *transaction`).
#[cfg(feature = "sqlx")]
pub async fn publish_sqlx(connection: &mut sqlx::PgConnection, event: &NewEvent<'_>) -> Result<Uuid, sqlx::Error> {
    sqlx::query_scalar(PUBLISH)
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
