//! Builds an event and publishes it in a transaction of any supported driver.

use serde::Serialize;
use surehook_runtime::{Schema, Transaction};
use uuid::Uuid;

use super::Error;
use crate::store::publishing::enqueue::NewEvent;
use crate::store::publishing::publish::stage;

/// Publishes an event, which is delivered if and only if the transaction commits. Returns its id, or the id of the event
/// of the same type and aggregate that first used its idempotency key.
///
/// It waits for no other transaction, unless both publish the same event with an idempotency key. A worker in any process picks the event up.
/// The outbox must be on the transaction's search path; otherwise use [`Outbox::publish`](crate::Outbox::publish).
///
/// ```
/// # use surehook_outbox::{Error, Event, publish};
/// async fn record(transaction: &tokio_postgres::Transaction<'_>, event: &Event) -> Result<(), Error> {
///     publish(transaction, event).await?;
///     Ok(())
/// }
/// ```
///
/// A plain client does not compile, because the event would commit separately from your data:
///
/// ```compile_fail,E0277
/// # use surehook_outbox::{Error, Event, publish};
/// async fn record(client: &tokio_postgres::Client, event: &Event) -> Result<(), Error> {
///     publish(client, event).await?;
///     Ok(())
/// }
/// ```
///
/// # Errors
///
/// Every error aborts the transaction. [SQLSTATE](Error::sqlstate) class 22 means an invalid field or invalid JSON, 54000 a
/// payload of more than 1 MiB, and 42883 that the outbox is not migrated or not on the search path.
pub async fn publish<'a>(transaction: impl Into<TransactionRef<'a>>, event: &Event) -> Result<Uuid, Error> {
    transaction.into().publish(None, event).await
}

/// An event to publish. Its type may have up to 200 bytes, and each id, name or key up to 500.
#[derive(Clone, Debug)]
#[must_use]
#[non_exhaustive]
pub struct Event {
    event_type: String,
    aggregate_id: String,
    json: String,
    id: Option<Uuid>,
    aggregate_name: Option<String>,
    ordering_key: Option<String>,
    idempotency_key: Option<String>,
}

impl Event {
    /// An event about the entity `aggregate_id`, such as an order. `payload` becomes the JSON body of its webhooks.
    pub fn new(
        event_type: impl Into<String>,
        aggregate_id: impl Into<String>,
        payload: impl Serialize,
    ) -> Result<Self, Error> {
        Ok(Self::from_json(event_type, aggregate_id, serde_json::to_string(&payload).map_err(Error::Payload)?))
    }

    /// Like [`Self::new`], for text that is already JSON. Publishing validates it, and it is sent unchanged.
    pub fn from_json(event_type: impl Into<String>, aggregate_id: impl Into<String>, json: impl Into<String>) -> Self {
        Self {
            event_type: event_type.into(),
            aggregate_id: aggregate_id.into(),
            json: json.into(),
            id: None,
            aggregate_name: None,
            ordering_key: None,
            idempotency_key: None,
        }
    }

    /// The event's id, which you must keep unique. Default: a new UUIDv7.
    pub fn id(self, id: Uuid) -> Self {
        Self { id: Some(id), ..self }
    }

    /// The name that [`Scope::Group`](crate::Scope::Group) matches. Default: the aggregate id.
    pub fn aggregate_name(self, name: impl Into<String>) -> Self {
        Self { aggregate_name: Some(name.into()), ..self }
    }

    /// Events with the same key reach each endpoint in order. Default: the aggregate id.
    pub fn ordering_key(self, key: impl Into<String>) -> Self {
        Self { ordering_key: Some(key.into()), ..self }
    }

    /// Only the first event with this key, type and aggregate is published, within the retention period.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        Self { idempotency_key: Some(key.into()), ..self }
    }

    fn borrowed(&self) -> NewEvent<'_> {
        NewEvent {
            event_type: &self.event_type,
            aggregate_id: &self.aggregate_id,
            payload: self.json.as_bytes(),
            event_id: self.id,
            aggregate_name: self.aggregate_name.as_deref(),
            ordering_key: self.ordering_key.as_deref(),
            idempotency_key: self.idempotency_key.as_deref(),
        }
    }
}

/// A transaction that [`publish`] accepts: pass `&transaction` for tokio-postgres, deadpool-postgres and this crate, or
/// `&mut transaction` for sqlx.
#[non_exhaustive]
pub struct TransactionRef<'a>(Driver<'a>);

enum Driver<'a> {
    Outbox(&'a Transaction<'a>),
    Tokio(&'a tokio_postgres::Transaction<'a>),
    Deadpool(&'a deadpool_postgres::Transaction<'a>),
    #[cfg(feature = "sqlx")]
    Sqlx(&'a mut sqlx::PgConnection),
}

impl TransactionRef<'_> {
    pub(super) async fn publish(self, schema: Option<&Schema>, event: &Event) -> Result<Uuid, Error> {
        let event = &event.borrowed();
        Ok(match self.0 {
            Driver::Outbox(transaction) => stage(transaction, schema, event).await?,
            Driver::Tokio(transaction) => stage(transaction, schema, event).await?,
            Driver::Deadpool(transaction) => stage(transaction, schema, event).await?,
            #[cfg(feature = "sqlx")]
            Driver::Sqlx(connection) => {
                crate::store::publishing::publish::stage_sqlx(connection, schema, event).await?
            }
        })
    }
}

impl<'a> From<&'a Transaction<'_>> for TransactionRef<'a> {
    fn from(transaction: &'a Transaction<'_>) -> Self {
        Self(Driver::Outbox(transaction))
    }
}

impl<'a> From<&'a tokio_postgres::Transaction<'_>> for TransactionRef<'a> {
    fn from(transaction: &'a tokio_postgres::Transaction<'_>) -> Self {
        Self(Driver::Tokio(transaction))
    }
}

impl<'a> From<&'a deadpool_postgres::Transaction<'_>> for TransactionRef<'a> {
    fn from(transaction: &'a deadpool_postgres::Transaction<'_>) -> Self {
        Self(Driver::Deadpool(transaction))
    }
}

#[cfg(feature = "sqlx")]
impl<'a> From<&'a mut sqlx::Transaction<'_, sqlx::Postgres>> for TransactionRef<'a> {
    fn from(transaction: &'a mut sqlx::Transaction<'_, sqlx::Postgres>) -> Self {
        Self(Driver::Sqlx(transaction))
    }
}

impl std::fmt::Debug for TransactionRef<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TransactionRef").finish_non_exhaustive()
    }
}
