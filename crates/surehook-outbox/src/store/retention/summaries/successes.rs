//! Maintains `outbox_expired_successes`: the last expired success of each source that has old dead letters.
//! Resolved and outdated letters count too, because they can be sent again while their page is still open.

use std::collections::BTreeSet;

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use crate::store::retention::PartitionRange;

/// An endpoint and a source of events.
pub(super) type FailingSource = (Uuid, String);

/// The sources of the dead letters with `after` < id ≤ `until` whose events are older than `before`.
pub(super) async fn failing_sources(
    client: &impl Sql,
    (after, until): (Uuid, Uuid),
    before: Timestamp,
) -> Result<Vec<FailingSource>, DatabaseError> {
    // OFFSET 0 finds the letters by their ids.
    statement!(
        LIST_FAILING_SOURCES = "
        SELECT DISTINCT endpoint_id, outbox_event_source(event_type, aggregate_id)
          FROM (SELECT endpoint_id, event_type, aggregate_id, event_created_at FROM outbox_dlq
                 WHERE delivery_id > $1 AND delivery_id <= $2 OFFSET 0) AS q
         WHERE event_created_at < $3"
    );
    client.fetch_pairs(&LIST_FAILING_SOURCES, &[&after, &until, &before]).await
}

/// Stores the last success of each of these sources in a page of attempts. Idempotent.
pub(super) async fn save(
    client: &impl Sql,
    page: PartitionRange,
    failing: &BTreeSet<FailingSource>,
) -> Result<(), DatabaseError> {
    statement!(SAVE_SUCCESSES = include_str!("sql/successes_save.sql"));
    let (endpoint_ids, sources): (Vec<Uuid>, Vec<String>) = failing.iter().cloned().unzip();
    client.run(&SAVE_SUCCESSES, &[&page.starts_at, &page.ends_at, &endpoint_ids, &sources]).await.map(drop)
}

/// Deletes the successes of the sources without dead letters.
pub(crate) async fn forget_successes(client: &impl Sql) -> Result<(), DatabaseError> {
    statement!(
        FORGET_SUCCESSES = "
        DELETE FROM outbox_expired_successes AS s
         WHERE NOT EXISTS (SELECT FROM outbox_dlq
                            WHERE endpoint_id = s.endpoint_id
                              AND outbox_event_source(event_type, aggregate_id) = s.source)"
    );
    client.run(&FORGET_SUCCESSES, &[]).await.map(drop)
}
