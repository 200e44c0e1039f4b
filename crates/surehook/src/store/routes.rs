//! Queries about which endpoints receive which events, and updates of renderings that have not been delivered.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_outbox::routing::Webhook;
use surehook_outbox::store::operate::Event;
use surehook_outbox::{DatabaseError, Sql};
use uuid::Uuid;

use crate::model::filter::REVIEW_PREFIXES;
use crate::payload::native::EVENT_TYPE;

/// How an endpoint relates to an event.
#[derive(Debug, Deserialize)]
pub(crate) struct EndpointMatch {
    pub(crate) endpoint_id: Uuid,
    pub(crate) name: String,
    pub(crate) deliveries: Vec<DeliveryStatus>,
    /// Why the router skipped the event when it was recorded.
    pub(crate) recorded_reason: Option<String>,
    pub(crate) is_in_scope: bool,
    pub(crate) is_subscribed: bool,
    pub(crate) is_newer: bool,
    pub(crate) is_lane_held: bool,
    /// The event awaits fan-out.
    pub(crate) is_staged: bool,
}

/// Columns of `outbox_status`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DeliveryStatus {
    pub(crate) delivery_id: Uuid,
    pub(crate) webhook_name: String,
    pub(crate) status: String,
}

const ENDPOINT_MATCHES: &str = "
    WITH sent AS MATERIALIZED (
        SELECT endpoint_id, json_agg(json_build_object('delivery_id', delivery_id, 'webhook_name', webhook_name, 'status', status) ORDER BY seq) AS deliveries
          FROM outbox_status WHERE event_id = $1 GROUP BY endpoint_id
    ), recorded AS (
        SELECT event_type, aggregate_id, aggregate_name, ordering_key, created_at, routes, false AS is_staged
          FROM outbox_events WHERE event_id = $1 AND created_at >= $2 ORDER BY created_at LIMIT 1
    ), event AS (
        SELECT * FROM recorded
        UNION ALL
        SELECT event_type, aggregate_id, aggregate_name, ordering_key, staged_at, NULL, true FROM outbox_staged_events WHERE event_id = $1
        LIMIT 1
    ), matches AS (
        SELECT p.endpoint_id, p.name, coalesce(s.deliveries, '[]') AS deliveries,
               e.routes -> p.endpoint_id::text ->> 'reason' AS recorded_reason,
               coalesce(p.aggregate_id = e.aggregate_id, starts_with(e.aggregate_name, p.aggregate_group || '/'), true) AS is_in_scope,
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
pub(crate) async fn endpoint_matches(client: &impl Sql, event: &Event) -> Result<Vec<EndpointMatch>, DatabaseError> {
    let row = client.query_one(ENDPOINT_MATCHES, &[&event.event_id, &event.created_at]).await?;
    serde_json::from_str(row.try_get(0)?)
        .map_err(|error| DatabaseError::Unsuitable(format!("cannot read the endpoints of the event: {error}")))
}

/// Whether an endpoint with this `aggregate_id` can receive the events of a repository.
pub(crate) async fn is_repository_scope(client: &impl Sql, aggregate_id: Option<&str>) -> Result<bool, DatabaseError> {
    let sql = "SELECT $1::text IS NULL OR EXISTS (SELECT FROM repositories WHERE repository_id::text = $1)";
    Ok(client.query_one(sql, &[&aggregate_id]).await?.try_get(0)?)
}

/// The name and routing settings of each native endpoint that subscribes to a repository's pushes.
pub(crate) async fn native_endpoints(
    client: &impl Sql,
    repository_id: Uuid,
) -> Result<Vec<(String, Option<String>)>, DatabaseError> {
    let sql = "SELECT p.name, p.routing::text FROM repositories AS r
                CROSS JOIN LATERAL outbox_matching_endpoints($2, r.repository_id::text, r.name) AS m
                 JOIN endpoints AS p ON p.endpoint_id = m.endpoint_id
                WHERE r.repository_id = $1 AND p.format = 'native'";
    let rows = client.query(sql, &[&repository_id, &EVENT_TYPE]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// A pull request ref of any repository whose pushes the endpoint subscribes to.
pub(crate) async fn review_ref_in_scope(client: &impl Sql, endpoint_id: Uuid) -> Result<Option<String>, DatabaseError> {
    let sql = r"SELECT f.ref FROM repositories AS r
                 CROSS JOIN LATERAL outbox_matching_endpoints($2, r.repository_id::text, r.name) AS m
                 CROSS JOIN unnest($3::bytea[]) AS prefix
                  JOIN repository_refs AS f ON f.repository_id = r.repository_id AND f.ref BETWEEN prefix AND prefix || '\xff'::bytea
                 WHERE m.endpoint_id = $1 AND r.state = 'active' LIMIT 1";
    let prefixes = REVIEW_PREFIXES.map(str::as_bytes);
    let row = client.query_opt(sql, &[&endpoint_id, &EVENT_TYPE, &prefixes.as_slice()]).await?;
    row.map(|row| Ok(String::from_utf8_lossy(row.try_get(0)?).into_owned())).transpose()
}

/// A dead letter or a pending delivery.
pub(crate) struct Undelivered {
    delivery_id: Uuid,
    pub(crate) event_id: Uuid,
    event_created_at: Timestamp,
    pub(crate) is_dead: bool,
}

/// The dead letters and pending deliveries of an endpoint.
pub(crate) async fn undelivered(client: &impl Sql, endpoint_id: Uuid) -> Result<Vec<Undelivered>, DatabaseError> {
    let sql = "SELECT delivery_id, event_id, event_created_at, bool_or(is_dead) FROM (
                   SELECT delivery_id, event_id, event_created_at, true AS is_dead FROM outbox_dlq
                    WHERE endpoint_id = $1 AND state IN ('dead', 'dismissed')
                   UNION ALL
                   SELECT d.delivery_id, d.event_id, d.event_created_at, false
                     FROM outbox_lanes AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id AND d.seq > l.done_seq
                    WHERE l.endpoint_id = $1 AND l.ready_at IS NOT NULL
               ) AS u GROUP BY 1, 2, 3 ORDER BY 3";
    let rows = client.query(sql, &[&endpoint_id]).await?;
    rows.iter()
        .map(|row| {
            Ok(Undelivered {
                delivery_id: row.try_get(0)?,
                event_id: row.try_get(1)?,
                event_created_at: row.try_get(2)?,
                is_dead: row.try_get(3)?,
            })
        })
        .collect()
}

/// Replaces the rendering of a dead letter, or one that failed. Any other delivery may be between retries, so it keeps
/// its body and only follows the new URL.
pub(crate) async fn replace_rendering(
    client: &impl Sql,
    delivery: &Undelivered,
    webhook: &Webhook,
) -> Result<(), DatabaseError> {
    const SET: &str = "
        SET body = CASE WHEN $1 OR headers ? ':error' THEN $2::bytea ELSE body END,
            headers = CASE WHEN $1 OR headers ? ':error' THEN $3::text::jsonb
                           ELSE jsonb_strip_nulls(headers || jsonb_build_object(':path', $3::text::jsonb -> ':path')) END";
    let sql = format!(
        "WITH letter AS (UPDATE outbox_dlq {SET} WHERE delivery_id = $4)
         UPDATE outbox_bodies {SET} WHERE event_id = $5 AND created_at = $6 AND webhook_name = $7"
    );
    let Undelivered { delivery_id, event_id, event_created_at, is_dead } = delivery;
    let (body, headers) = (&webhook.body[..], webhook.headers_json());
    client.execute(&sql, &[is_dead, &body, &headers, delivery_id, event_id, event_created_at, &webhook.name]).await?;
    Ok(())
}
