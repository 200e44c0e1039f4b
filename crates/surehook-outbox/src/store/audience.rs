//! Finds the endpoints that receive an event, and the facts that explain why others do not.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::operate::Event;
use super::{DatabaseError, Sql};

/// How an endpoint relates to an event.
#[derive(Debug, Deserialize)]
#[non_exhaustive]
pub struct EndpointMatch {
    /// The endpoint's id.
    pub endpoint_id: Uuid,
    /// The endpoint's name.
    pub name: String,
    /// Its deliveries of the event.
    pub deliveries: Vec<DeliveryStatus>,
    /// Why the router skipped the event when it was recorded.
    pub recorded_reason: Option<String>,
    /// Its scope includes the event's aggregate.
    pub is_in_scope: bool,
    /// It subscribes to the event's type.
    pub is_subscribed: bool,
    /// It was added after the event.
    pub is_newer: bool,
    /// The event waits for a backfill or a router.
    pub is_lane_held: bool,
    /// The event awaits fan-out.
    pub is_staged: bool,
}

/// The status of one delivery.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DeliveryStatus {
    /// The delivery's id.
    pub delivery_id: Uuid,
    /// Which of the event's webhooks it carries.
    pub webhook_name: String,
    /// The value of `outbox_status.status`.
    pub status: String,
}

const ENDPOINT_MATCHES: &str = "
    WITH sent AS MATERIALIZED (
        SELECT endpoint_id, json_agg(json_build_object('delivery_id', delivery_id, 'webhook_name', webhook_name, 'status', status) ORDER BY seq) AS deliveries
          FROM outbox_status WHERE event_id = $1 GROUP BY endpoint_id
    ), recorded AS (
        SELECT event_type, aggregate_id, aggregate_name, ordering_key, created_at, routes, false AS is_staged
          FROM outbox_events WHERE event_id = $1 AND created_at >= $2 ORDER BY created_at LIMIT 1
    ), event AS (
        SELECT event_type, aggregate_id, aggregate_name, ordering_key, created_at, routes, is_staged FROM recorded
        UNION ALL
        SELECT event_type, aggregate_id, aggregate_name, ordering_key, staged_at, NULL, true FROM outbox_staged_events WHERE event_id = $1
        LIMIT 1
    ), scoped AS MATERIALIZED (
        SELECT s.endpoint_id FROM event AS e, outbox_scoped_endpoints(e.aggregate_id, e.aggregate_name) AS s
         WHERE e.event_type <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(s.endpoint_id)
    ), matches AS (
        SELECT p.endpoint_id, p.name, coalesce(s.deliveries, '[]') AS deliveries,
               e.routes -> p.endpoint_id::text ->> 'reason' AS recorded_reason,
               p.state = 'removed' OR p.endpoint_id IN (SELECT endpoint_id FROM scoped) AS is_in_scope,
               outbox_subscribes_to(p.event_types, p.format, e.event_type) AS is_subscribed,
               p.created_at > e.created_at AS is_newer, e.is_staged,
               EXISTS (SELECT FROM outbox_lanes AS l
                        WHERE l.endpoint_id = p.endpoint_id AND l.ordering_key = e.ordering_key AND l.held_since IS NOT NULL
                          AND e.created_at >= least(l.held_since, j.since)) AS is_lane_held
          FROM event AS e CROSS JOIN endpoints AS p
          LEFT JOIN sent AS s ON s.endpoint_id = p.endpoint_id
          LEFT JOIN outbox_jobs AS j ON j.endpoint_id = p.endpoint_id AND j.kind = 'backfill' AND j.state = 'running'
         WHERE p.state <> 'removed' OR s.deliveries IS NOT NULL
    )
    SELECT coalesce(json_agg(matches ORDER BY NOT is_in_scope, name), '[]')::text FROM matches";

/// Relates the event to every endpoint that exists or has a delivery of it.
pub async fn endpoint_matches(client: &impl Sql, event: &Event) -> Result<Vec<EndpointMatch>, DatabaseError> {
    let row = client.query_one(ENDPOINT_MATCHES, &[&event.event_id, &event.created_at]).await?;
    serde_json::from_str(row.try_get(0)?)
        .map_err(|error| DatabaseError::Unsuitable(format!("cannot read the endpoints of the event: {error}")))
}

/// The name and routing settings of each native endpoint that subscribes to such an event.
pub async fn native_endpoints(
    client: &impl Sql,
    event_type: &str,
    aggregate_id: &str,
    aggregate_name: &str,
) -> Result<Vec<(String, Option<String>)>, DatabaseError> {
    let sql = "SELECT p.name, p.routing::text FROM outbox_matching_endpoints($1, $2, $3) JOIN endpoints AS p USING (endpoint_id)
                WHERE p.format = 'native'";
    let rows = client.query(sql, &[&event_type, &aggregate_id, &aggregate_name]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
