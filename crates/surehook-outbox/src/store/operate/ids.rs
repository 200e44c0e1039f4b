//! Finds the ids in a range, which is how an abbreviated id is resolved through an index.

use uuid::Uuid;

use crate::store::{Database, DatabaseError};

/// The kinds of record that [`ids_between`] searches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdKind {
    /// Dead letters, by delivery id.
    DeadLetter,
    /// Deliveries.
    Delivery,
    /// Events.
    Event,
    /// Jobs.
    Job,
}

/// Returns up to `limit` distinct ids from `first` to `last` inclusive, in order.
pub async fn ids_between(
    database: &Database,
    kind: IdKind,
    first: Uuid,
    last: Uuid,
    limit: i64,
) -> Result<Vec<Uuid>, DatabaseError> {
    let (table, id) = match kind {
        IdKind::DeadLetter => ("outbox_dlq", "delivery_id"),
        IdKind::Delivery => ("outbox_deliveries", "delivery_id"),
        IdKind::Event => ("outbox_events", "event_id"),
        IdKind::Job => ("(SELECT job_id FROM outbox_jobs UNION ALL SELECT job_id FROM outbox_purges) AS j", "job_id"),
    };
    let sql = format!("SELECT DISTINCT {id} FROM {table} WHERE {id} BETWEEN $1 AND $2 ORDER BY {id} LIMIT $3");
    let rows = database.session().await?.query(&sql, &[&first, &last, &limit]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
