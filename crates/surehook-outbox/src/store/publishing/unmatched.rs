//! The counts of events that matched no endpoint. `outbox_match_events` appends them.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};

/// Producers choose the types, so their number needs a limit.
const TYPES_MAX: i64 = 100;

/// A type is forgotten this long after its last unmatched event.
const KEPT_DAYS: f64 = 30.0;

/// The most frequent types of events that matched no endpoint, with their counts.
pub async fn unmatched_events(session: &Session) -> Result<Vec<(String, i64)>, DatabaseError> {
    statement!(
        LIST_COUNTS = "
        SELECT event_type, sum(events)::bigint FROM outbox_unmatched_events GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT $1"
    );
    Ok(session.fetch_all(&LIST_COUNTS, &[&TYPES_MAX]).await?.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Leaves one row per type, and deletes the types that no longer occur. May be repeated, also concurrently.
pub(crate) async fn merge(session: &Session) -> Result<u64, DatabaseError> {
    statement!(
        MERGE_COUNTS = "
        WITH taken AS (
            DELETE FROM outbox_unmatched_events
             WHERE event_type IN (SELECT event_type FROM outbox_unmatched_events GROUP BY event_type
                                  HAVING count(*) > 1 OR max(last_at) < now() - $1 * interval '1 day')
            RETURNING event_type, events, last_at
        )
        INSERT INTO outbox_unmatched_events (event_type, events, last_at)
        SELECT event_type, sum(events), max(last_at) FROM taken GROUP BY event_type
        HAVING max(last_at) >= now() - $1 * interval '1 day'"
    );
    session.run(&MERGE_COUNTS, &[&KEPT_DAYS]).await
}
