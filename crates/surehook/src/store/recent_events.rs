//! Finds the newest events that an endpoint subscribes to, including those recorded before it was added.

use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::{Database, DatabaseError};
use uuid::Uuid;

/// Returns event ids, newest first. Scope and event types are applied; filters are not. `only` selects a single event.
pub(crate) async fn for_endpoint(
    database: &Database,
    endpoint: &Endpoint,
    only: Option<Uuid>,
    limit: i64,
) -> Result<Vec<Uuid>, DatabaseError> {
    // OFFSET 0 sorts first, so that subscriptions are evaluated only until the limit is reached.
    let sql = "SELECT e.event_id
                 FROM (SELECT event_id, event_type, aggregate_id, aggregate_name, created_at, position_in_call FROM outbox_events
                        WHERE ($2::text IS NULL OR aggregate_id = $2) AND ($3::uuid IS NULL OR event_id = $3)
                        ORDER BY created_at DESC, position_in_call DESC OFFSET 0) AS e
                WHERE $1 IN (SELECT endpoint_id FROM outbox_matching_endpoints(e.event_type, e.aggregate_id, e.aggregate_name))
                ORDER BY e.created_at DESC, e.position_in_call DESC LIMIT $4";
    let session = database.session().await?;
    let rows = session.query(sql, &[&endpoint.endpoint_id, &endpoint.aggregate_id, &only, &limit]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
