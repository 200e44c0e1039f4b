//! Applies a change of an endpoint's settings to its pending deliveries and dead letters.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use crate::model::routing::{Subscription, Webhook};

/// A dead letter or a pending delivery.
#[derive(Debug)]
#[non_exhaustive]
pub struct Undelivered {
    delivery_id: Uuid,
    /// The event that it carries.
    pub event_id: Uuid,
    /// When that event was created.
    pub event_created_at: Timestamp,
    /// Whether it is a dead letter.
    pub is_dead: bool,
}

/// The dead letters and pending deliveries of an endpoint.
pub async fn list(client: &impl Sql, endpoint_id: Uuid) -> Result<Vec<Undelivered>, DatabaseError> {
    statement!(
        LIST_UNDELIVERED = "
        SELECT delivery_id, event_id, event_created_at, bool_or(is_dead) AS is_dead FROM (
            SELECT delivery_id, event_id, event_created_at, true AS is_dead FROM outbox_dlq
             WHERE endpoint_id = $1 AND state IN ('dead', 'dismissed')
            UNION ALL
            SELECT d.delivery_id, d.event_id, d.event_created_at, false
              FROM outbox_lanes AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id AND d.seq > l.done_seq
             WHERE l.endpoint_id = $1 AND l.ready_at IS NOT NULL
        ) AS u GROUP BY 1, 2, 3 ORDER BY 3"
    );
    let rows = client.fetch_all(&LIST_UNDELIVERED, &[&endpoint_id]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => Undelivered { delivery_id, event_id, event_created_at, is_dead })))
        .collect()
}

/// Replaces the rendering of a dead letter, or one that failed. Any other delivery may be between retries, so it keeps
/// its body and only follows the new URL.
pub async fn replace_rendering(
    client: &impl Sql,
    subscription: &Subscription,
    delivery: &Undelivered,
    webhook: &Webhook,
) -> Result<(), DatabaseError> {
    /// For a table with the columns `body` and `headers`. `$1` is true for a dead letter.
    const SET_RENDERING: &str = "
        SET body = CASE WHEN $1 OR headers ? ':error' THEN $2::bytea ELSE body END,
            headers = CASE WHEN $1 OR headers ? ':error' THEN $3::text::jsonb
                           ELSE jsonb_strip_nulls(headers || jsonb_build_object(
                               ':path', $3::text::jsonb -> ':path',
                               ':url_version', $3::text::jsonb -> ':url_version')) END";
    statement!(
        REPLACE_RENDERING = "
        WITH letter AS (UPDATE outbox_dlq {SET_RENDERING} WHERE delivery_id = $4 AND event_created_at = $6)
        UPDATE outbox_bodies {SET_RENDERING} WHERE event_id = $5 AND created_at = $6 AND webhook_name = $7",
        SET_RENDERING
    );
    let Undelivered { delivery_id, event_id, event_created_at, is_dead } = delivery;
    let body = &webhook.body[..];
    let headers = subscription.stored_headers(webhook).map_err(DatabaseError::Unsuitable)?;
    client
        .run(&REPLACE_RENDERING, &[is_dead, &body, &headers, delivery_id, event_id, event_created_at, &webhook.name])
        .await?;
    Ok(())
}

/// Ends the backoff of an endpoint's lanes and returns their number. Attempt counts are kept, and lanes blocked by a dead
/// letter stay blocked. Idempotent.
pub async fn retry_now(client: &impl Sql, endpoint_id: Uuid) -> Result<u64, DatabaseError> {
    // Waiting for one producer's lock would block the producers of every lane that is already locked here.
    statement!(
        END_BACKOFF = "
        UPDATE outbox_lanes SET ready_at = clock_timestamp() WHERE lane_id = ANY (ARRAY(
            SELECT lane_id FROM outbox_lanes
             WHERE endpoint_id = $1 AND ready_at > now() AND ready_at < 'infinity' AND owner IS NULL
             ORDER BY lane_id FOR UPDATE SKIP LOCKED))"
    );
    client.run(&END_BACKOFF, &[&endpoint_id]).await
}
