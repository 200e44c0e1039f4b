//! The table `forge_waiting_events`, which keeps a relayed event behind the pushes that were reported before it.

use surehook_outbox::store::publishing::batch::enqueue_routed;
use surehook_outbox::store::publishing::enqueue::NewEvent;
use surehook_outbox::store::publishing::routing::Router;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use uuid::Uuid;

use super::reports::UpstreamKey;

/// The reports of the repository `$1`, `$2` that delay its relayed events. A fetch that keeps failing must not.
///
/// `OFFSET 0` selects `forge_reports_pending`, and rules out a scan of all reports by id or by age.
const DELAYING: &str = "
    (SELECT report_id, received_at FROM forge_reports
      WHERE connection_id = $1 AND upstream_id = $2 AND is_pending OFFSET 0) AS p
    WHERE p.received_at > now() - interval '1 minute'";

/// The oldest waiting event `w` of the repository `$1`, `$2`.
///
/// With `BETWEEN`, only `forge_waiting_events_in_order` has this order. With `=`, the primary key would have it too.
const OLDEST: &str = "
    (SELECT waiting_id, after_report_id FROM forge_waiting_events
      WHERE connection_id = $1 AND upstream_id BETWEEN $2 AND $2 ORDER BY upstream_id, waiting_id LIMIT 1) AS w";

/// Stores an event if a report or another event of its repository is waiting. Returns whether it did.
///
/// Call [`release_ready`] after the commit, because the wait may have ended in the meantime.
pub async fn insert_if_behind(
    client: &impl Sql,
    key: UpstreamKey,
    event: &NewEvent<'_>,
) -> Result<bool, DatabaseError> {
    let UpstreamKey { connection_id, upstream_id } = key;
    statement!(
        FIND_PREDECESSORS = "SELECT (SELECT max(p.report_id) FROM {DELAYING}), EXISTS (SELECT FROM {OLDEST})",
        OLDEST,
        DELAYING
    );
    let row = client.fetch_one(&FIND_PREDECESSORS, &[&connection_id, &upstream_id]).await?;
    let report_id: Option<i64> = row.try_get(0)?;
    if report_id.is_none() && !row.try_get::<_, bool>(1)? {
        return Ok(false);
    }
    statement!(
        INSERT_WAITING_EVENT = "
        INSERT INTO forge_waiting_events (connection_id, upstream_id, after_report_id,
                                          event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)"
    );
    let NewEvent { event_id, event_type, aggregate_id: id, aggregate_name: name, ordering_key: lane, payload, .. } =
        event;
    client
        .run(
            &INSERT_WAITING_EVENT,
            &[&connection_id, &upstream_id, &report_id, event_id, event_type, id, name, lane, payload],
        )
        .await?;
    Ok(true)
}

/// Moves the events of a repository whose wait has ended to the outbox. Returns whether there were any.
pub async fn release_ready(database: &Database, router: &dyn Router, key: UpstreamKey) -> Result<bool, DatabaseError> {
    // Only the oldest event is tested, so that no other overtakes it.
    statement!(
        FIND_READY_EVENT = "
        SELECT w.waiting_id FROM {OLDEST}
         WHERE NOT EXISTS (SELECT FROM {DELAYING} AND p.report_id <= w.after_report_id)",
        OLDEST,
        DELAYING
    );
    let mut session = database.session().await?;
    let mut has_released = false;
    loop {
        let first = session.fetch_optional(&FIND_READY_EVENT, &[&key.connection_id, &key.upstream_id]).await?;
        let Some(first) = first else { return Ok(has_released) };
        let transaction = session.transaction().await?;
        release(&transaction, router, first.try_get(0)?).await?;
        transaction.commit().await?;
        has_released = true;
    }
}

/// Moves all waiting events of a connection, or of one of its repositories, to the outbox.
pub async fn release_all(
    transaction: &Transaction<'_>,
    router: &dyn Router,
    connection_id: Uuid,
    upstream_id: Option<i64>,
) -> Result<(), DatabaseError> {
    statement!(
        LOCK_WAITING_EVENTS = "
        SELECT waiting_id FROM forge_waiting_events
         WHERE connection_id = $1 AND upstream_id = coalesce($2, upstream_id) ORDER BY waiting_id FOR UPDATE"
    );
    for row in transaction.fetch_all(&LOCK_WAITING_EVENTS, &[&connection_id, &upstream_id]).await? {
        release(transaction, router, row.try_get(0)?).await?;
    }
    Ok(())
}

/// The repositories that have waiting events.
pub async fn repositories(client: &impl Sql) -> Result<Vec<UpstreamKey>, DatabaseError> {
    statement!(LIST_WAITING_REPOSITORIES = "SELECT DISTINCT connection_id, upstream_id FROM forge_waiting_events");
    let rows = client.fetch_all(&LIST_WAITING_REPOSITORIES, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => UpstreamKey { connection_id, upstream_id }))).collect()
}

/// If another transaction is moving the event, this waits for it, which keeps the order.
async fn release(transaction: &Transaction<'_>, router: &dyn Router, waiting_id: i64) -> Result<(), DatabaseError> {
    statement!(
        TAKE_WAITING_EVENT = "
        DELETE FROM forge_waiting_events WHERE waiting_id = $1
        RETURNING event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload"
    );
    let Some(row) = transaction.fetch_optional(&TAKE_WAITING_EVENT, &[&waiting_id]).await? else { return Ok(()) };
    let event = read_row!(row => NewEvent {
        event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload;
        idempotency_key: None,
    });
    enqueue_routed(transaction, router, &[event], &[]).await.map(drop)
}
