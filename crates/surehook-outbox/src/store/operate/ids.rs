//! Finds the ids in a range, which is how an abbreviated id is resolved through an index.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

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
    const IDS: &str = "SELECT DISTINCT {ID} FROM {TABLE} WHERE {ID} BETWEEN $1 AND $2 ORDER BY {ID} LIMIT $3";
    statement!(LIST_DEAD_LETTER_IDS = IDS, TABLE = "outbox_dlq", ID = "delivery_id");
    statement!(LIST_DELIVERY_IDS = IDS, TABLE = "outbox_deliveries", ID = "delivery_id");
    statement!(LIST_EVENT_IDS = IDS, TABLE = "outbox_events", ID = "event_id");
    statement!(
        LIST_JOB_IDS = IDS,
        TABLE = "(SELECT job_id FROM outbox_jobs UNION ALL SELECT job_id FROM outbox_purges) AS j",
        ID = "job_id"
    );
    let statement = match kind {
        IdKind::DeadLetter => &LIST_DEAD_LETTER_IDS,
        IdKind::Delivery => &LIST_DELIVERY_IDS,
        IdKind::Event => &LIST_EVENT_IDS,
        IdKind::Job => &LIST_JOB_IDS,
    };
    let rows = database.session().await?.fetch_all(statement, &[&first, &last, &limit]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
