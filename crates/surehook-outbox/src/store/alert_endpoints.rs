//! Reads the alert endpoints and their dead letters.

use std::sync::Once;

use uuid::Uuid;

use super::claim::target_of;
use super::operate::{ReplaySettings, replay_in};
use super::routing::subscription;
use super::{DatabaseError, Session, Transaction, read_row};
use crate::model::memory::{SMALL_SETTINGS_BYTES_MAX, settings_bytes_max};
use crate::model::routing::Subscription;
use crate::model::target::Target;

/// Everything that is needed to send an alert to an endpoint.
#[derive(Clone, Debug)]
pub struct AlertEndpoint {
    /// Its destination and secrets.
    pub target: Target,
    /// Its format and template.
    pub subscription: Subscription,
    /// Whether deliveries are waiting for it, or are about to be replayed.
    pub has_pending: bool,
}

/// A dead letter of an alert event.
#[derive(Clone, Debug)]
pub struct DeadAlert {
    delivery_id: Uuid,
    /// The alert endpoint.
    pub endpoint_id: Uuid,
    /// The event's payload.
    pub payload: Vec<u8>,
    /// The endpoint may work again: it has had a success or a change since, or a minute has passed.
    pub is_due: bool,
}

/// The newest dead alerts of each active alert endpoint, in the order in which their lanes must be locked.
pub async fn dead_alerts(transaction: &Transaction<'_>) -> Result<Vec<DeadAlert>, DatabaseError> {
    let sql = "
        SELECT q.delivery_id, e.endpoint_id, v.payload,
               q.failed_at < greatest(s.last_success_at, e.updated_at, clock_timestamp() - interval '1 minute') AS is_due
          FROM endpoints AS e LEFT JOIN endpoint_successes AS s USING (endpoint_id)
         CROSS JOIN LATERAL (SELECT delivery_id, event_id, event_type, event_created_at, lane_id, failed_at FROM outbox_dlq
                              WHERE endpoint_id BETWEEN e.endpoint_id AND e.endpoint_id AND state = 'dead'
                              ORDER BY endpoint_id DESC, failed_at DESC LIMIT 200) AS q
         CROSS JOIN LATERAL (SELECT payload FROM outbox_events WHERE event_id = q.event_id AND created_at = q.event_created_at LIMIT 1) AS v
         WHERE e.state = 'active' AND 'surehook.alert' = ANY (e.event_types) AND q.event_type = 'surehook.alert'
         ORDER BY q.lane_id, q.event_created_at";
    let rows = transaction.query(sql, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => DeadAlert { delivery_id, endpoint_id, payload, is_due }))).collect()
}

/// Queues the dead letter again under its id. Returns false if that was refused.
pub async fn replay_alert(transaction: &Transaction<'_>, letter: &DeadAlert) -> Result<bool, DatabaseError> {
    Ok(replay_in(transaction, letter.delivery_id, &ReplaySettings::default()).await?.skip_word().is_none())
}

/// Lists the active HTTP endpoints that receive alerts, except those whose secrets this process cannot decrypt.
/// Of those with large settings, it lists the oldest that fit in memory.
pub async fn alert_endpoints(session: &Session) -> Result<Vec<AlertEndpoint>, DatabaseError> {
    let sql = "
        SELECT e.endpoint_id, EXISTS (SELECT FROM outbox_lanes AS l WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL)
               OR EXISTS (SELECT FROM outbox_dlq WHERE endpoint_id = e.endpoint_id AND state = 'dead' AND failed_at > now() - interval '2 minutes'),
               coalesce(octet_length(e.ca_certificates), 0) + coalesce(octet_length(e.ciphertext), 0)
               + octet_length(concat(e.headers, e.event_types, e.routing, e.client_certificate, e.client_key))
          FROM endpoints AS e
         WHERE e.state = 'active' AND 'surehook.alert' = ANY (e.event_types) AND e.aggregate_id IS NULL AND e.aggregate_group IS NULL
         ORDER BY e.created_at LIMIT 100";
    let mut endpoints = Vec::new();
    let mut room = settings_bytes_max();
    for row in session.query(sql, &[]).await? {
        let bytes = usize::try_from(row.try_get::<_, i32>(2)?).unwrap_or(0);
        if bytes > room.max(SMALL_SETTINGS_BYTES_MAX) {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| tracing::warn!("the watchdog skips alert endpoints whose settings exceed its memory"));
            continue;
        }
        room = room.saturating_sub(bytes);
        let endpoint_id = row.try_get(0)?;
        let has_pending = row.try_get(1)?;
        match (target_of(session, endpoint_id).await, subscription(session, endpoint_id).await) {
            (Ok(Some(target)), Ok(subscription)) if target.url.starts_with("http") => {
                endpoints.push(AlertEndpoint { target, subscription, has_pending });
            }
            (Ok(_) | Err(DatabaseError::Unsuitable(_)), Ok(_) | Err(DatabaseError::Unsuitable(_))) => {}
            (Err(error), _) | (_, Err(error)) => return Err(error),
        }
    }
    Ok(endpoints)
}

/// Whether endpoints receive alerts, and each of them is paused or failed its latest requests.
pub async fn are_all_alert_endpoints_failing(session: &Session) -> Result<bool, DatabaseError> {
    let sql = "SELECT endpoint_id, state = 'paused' FROM endpoints WHERE state <> 'removed' AND 'surehook.alert' = ANY (event_types)";
    let rows = session.query(sql, &[]).await?;
    if rows.is_empty() {
        return Ok(false);
    }
    let failing = super::endpoint_checks::failing(session).await?;
    for row in rows {
        let endpoint_id: Uuid = row.try_get(0)?;
        let is_paused: bool = row.try_get(1)?;
        if !is_paused && failing.iter().all(|endpoint| endpoint.endpoint_id != endpoint_id) {
            return Ok(false);
        }
    }
    Ok(true)
}
