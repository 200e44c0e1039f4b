//! Reads and changes the webhooks that one event has at one endpoint, for the product's check of builds.

use std::collections::HashSet;

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::{Delivery, DeliveryStatus};
use crate::model::routing::{Webhook, private_name};
use crate::store::routing::subscription;
use crate::store::{Database, DatabaseError, Plan, Sql, column, read_row};

/// The latest delivery of one of an event's webhooks.
#[derive(Clone, Debug)]
pub struct EventWebhook {
    /// Its id.
    pub delivery_id: Uuid,
    /// Its status.
    pub status: DeliveryStatus,
    /// Whether a worker skipped it because of the endpoint's `send`.
    pub is_withheld: bool,
    /// When its last attempt was recorded, if it has ended.
    pub ended_at: Option<Timestamp>,
    /// Those of that attempt, as `name: value` lines with lowercase names.
    pub response_headers: String,
}

/// Lists the webhooks in the order of their lane.
pub async fn list(database: &Database, endpoint_id: Uuid, event_id: Uuid) -> Result<Vec<EventWebhook>, DatabaseError> {
    let sql = "
        SELECT s.delivery_id, s.status, a.created_at AS ended_at, coalesce(a.response_headers, '') AS response_headers,
               outbox_is_withheld(a.ends, a.cause_code, a.worker) AS is_withheld
          FROM (SELECT DISTINCT ON (webhook_name) delivery_id, status, lane_id, seq
                  FROM (SELECT delivery_id, status, lane_id, seq, webhook_name, endpoint_id
                          FROM outbox_status WHERE event_id = $2 OFFSET 0) AS of_event
                 WHERE endpoint_id = $1
                 ORDER BY webhook_name, lane_id DESC, seq DESC) AS s
          LEFT JOIN LATERAL (SELECT created_at, ends, cause_code, worker, response_headers FROM outbox_attempts
                              WHERE lane_id = s.lane_id AND seq = s.seq AND ends IS NOT NULL
                              ORDER BY created_at DESC LIMIT 1) AS a ON true
         ORDER BY s.lane_id, s.seq";
    let read = |row: &Row| -> Result<EventWebhook, DatabaseError> {
        let response_headers = String::from_utf8_lossy(row.try_get("response_headers")?).into_owned();
        Ok(read_row!(row => EventWebhook { delivery_id, status, is_withheld, ended_at; response_headers }))
    };
    Plan::Indexed.query(database, sql, &[&endpoint_id, &event_id]).await?.iter().map(read).collect()
}

/// For each of these events that has deliveries, one per endpoint. An event can be several webhooks, each of which can be
/// sent again under a new id. Of the latest delivery of each, this is the one that is furthest from arriving.
pub async fn decisive_deliveries(database: &Database, event_ids: &[Uuid]) -> Result<Vec<Vec<Uuid>>, DatabaseError> {
    let sql = "
        SELECT array_agg(d.delivery_id)
          FROM (SELECT DISTINCT unnest($1::uuid[]) AS id) AS e,
               LATERAL (SELECT DISTINCT ON (endpoint_id) delivery_id
                          FROM (SELECT DISTINCT ON (endpoint_id, webhook_name) endpoint_id, webhook_name, delivery_id, status
                                  FROM (SELECT endpoint_id, webhook_name, delivery_id, status, lane_id, seq
                                          FROM outbox_status WHERE event_id = e.id OFFSET 0) AS of_event
                                 ORDER BY endpoint_id, webhook_name, lane_id DESC, seq DESC) AS latest
                         ORDER BY endpoint_id,
                                  array_position(ARRAY['failed', 'skipped', 'pending', 'cancelled', 'published'], status),
                                  webhook_name DESC) AS d
         GROUP BY e.id";
    Plan::Indexed.query(database, sql, &[&event_ids]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The ids of those deliveries that a worker skipped because of the endpoint's `send`.
pub async fn withheld_among(database: &Database, deliveries: &[&Delivery]) -> Result<HashSet<Uuid>, DatabaseError> {
    let mut skipped = deliveries.to_vec();
    skipped.retain(|delivery| delivery.status == DeliveryStatus::Skipped);
    if skipped.is_empty() {
        return Ok(HashSet::new());
    }
    let sql = "
        SELECT a.delivery_id
          FROM unnest($1::bigint[], $2::bigint[]) AS d (lane_id, seq),
               LATERAL (SELECT delivery_id, ends, cause_code, worker FROM outbox_attempts
                         WHERE lane_id = d.lane_id AND seq = d.seq OFFSET 0) AS a
         WHERE outbox_is_withheld(a.ends, a.cause_code, a.worker)";
    let lane_ids = column(&skipped, |delivery| delivery.lane_id);
    let seqs = column(&skipped, |delivery| delivery.seq);
    Plan::Indexed.query(database, sql, &[&lane_ids, &seqs]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Turns a pending redelivery into an ordinary delivery, which the worker then withholds. Unlike a skip, that works at
/// any position in the lane. Does nothing while a worker holds the lane, or to the replay of a dead letter. Idempotent.
pub async fn withdraw(client: &impl Sql, delivery_ids: &[Uuid]) -> Result<(), DatabaseError> {
    let sql = "
        WITH lane AS MATERIALIZED (
            SELECT lane_id, done_seq FROM outbox_lanes
             WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM outbox_deliveries WHERE delivery_id = ANY ($1)))
               AND owner IS NULL
               FOR UPDATE SKIP LOCKED
        ), withdrawn AS (
            UPDATE outbox_deliveries AS d SET replay = false
              FROM lane AS l
             WHERE d.delivery_id = ANY ($1) AND d.lane_id = l.lane_id AND d.seq > l.done_seq AND d.replay
               AND NOT EXISTS (SELECT FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id)
            RETURNING d.lane_id, d.seq = l.done_seq + 1 AS is_head
        )
        UPDATE outbox_lanes SET ready_at = least(ready_at, clock_timestamp())
         WHERE lane_id = ANY (ARRAY(SELECT lane_id FROM withdrawn WHERE is_head))";
    client.execute(sql, &[&delivery_ids]).await.map(drop)
}

/// Gives the endpoint's deliveries of a webhook a new rendering. The endpoints of one format share the stored one, so
/// the new one is named `NAME:ENDPOINT_ID`. Does nothing in the native format. Idempotent.
pub async fn replace_body(
    client: &impl Sql,
    endpoint_id: Uuid,
    event_id: Uuid,
    webhook: &Webhook,
) -> Result<(), DatabaseError> {
    let sql = "
        WITH stored AS (
            INSERT INTO outbox_bodies (event_id, format, webhook_name, body, headers, created_at)
            SELECT event_id, format, $5::text, $6::bytea, $7::text::jsonb, created_at FROM outbox_bodies
             WHERE event_id = $2 AND format = $3 AND webhook_name IN ($4::text, $5::text) LIMIT 1
                ON CONFLICT (event_id, format, webhook_name, created_at)
                DO UPDATE SET body = excluded.body, headers = excluded.headers
            RETURNING event_id
        ), moved AS (
            UPDATE outbox_deliveries AS d SET webhook_name = $5
             WHERE d.event_id = $2 AND d.webhook_name IN ($4, $5) AND EXISTS (SELECT FROM stored)
               AND (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id ORDER BY turn DESC LIMIT 1) = $1
            RETURNING d.delivery_id
        )
        UPDATE outbox_dlq SET webhook_name = $5, body = $6, headers = $7::text::jsonb
         WHERE delivery_id = ANY (ARRAY(SELECT delivery_id FROM moved))";
    let subscription = subscription(client, endpoint_id).await?;
    let headers = subscription.stored_headers(webhook).map_err(DatabaseError::Unsuitable)?;
    let name = &webhook.name;
    let own_name = if *name == subscription.private_name() { name.clone() } else { private_name(name, endpoint_id) };
    let body = &webhook.body[..];
    client
        .execute(sql, &[&endpoint_id, &event_id, &subscription.format, name, &own_name, &body, &headers])
        .await
        .map(drop)
}
