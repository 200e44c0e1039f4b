//! Reads the endpoints that receive alerts, also those with other events, and their dead letters.

use std::sync::Once;

use surehook_outbox::model::routing::Subscription;
use surehook_outbox::model::target::Target;
use surehook_outbox::store::lanes::claim::target_of;
use surehook_outbox::store::operate::{ReplaySettings, replay_in};
use surehook_outbox::store::publishing::routing::subscription;
use surehook_runtime::memory::{SMALL_SETTINGS_BYTES_MAX, settings_bytes_max};
use surehook_runtime::{DatabaseError, RunStatement as _, Session, Sql, Transaction, read_row, statement};
use uuid::Uuid;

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
    statement!(LIST_DEAD_ALERTS = include_str!("pagers_dead_alerts.sql"));
    let rows = transaction.fetch_all(&LIST_DEAD_ALERTS, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => DeadAlert { delivery_id, endpoint_id, payload, is_due }))).collect()
}

/// Queues the dead letter again under its id. Returns false if that was refused.
pub async fn replay_alert(transaction: &Transaction<'_>, letter: &DeadAlert) -> Result<bool, DatabaseError> {
    Ok(replay_in(transaction, letter.delivery_id, &ReplaySettings::default()).await?.skip_word().is_none())
}

/// Lists the active HTTP endpoints that receive alerts, except those whose secrets this process cannot decrypt.
/// Of those with large settings, it lists the oldest that fit in memory.
pub async fn alert_endpoints(session: &Session) -> Result<Vec<AlertEndpoint>, DatabaseError> {
    statement!(LIST_ACTIVE_ENDPOINTS = include_str!("pagers_active.sql"));
    let mut endpoints = Vec::new();
    let mut room = settings_bytes_max();
    for row in session.fetch_all(&LIST_ACTIVE_ENDPOINTS, &[]).await? {
        let bytes = usize::try_from(row.try_get::<_, i32>("settings_bytes")?).unwrap_or(0);
        if bytes > room.max(SMALL_SETTINGS_BYTES_MAX) {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| tracing::warn!("the watchdog skips alert endpoints whose settings exceed its memory"));
            continue;
        }
        room = room.saturating_sub(bytes);
        let endpoint_id = row.try_get("endpoint_id")?;
        let has_pending = row.try_get("has_pending")?;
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

/// The ids of the endpoints that a page is enqueued for, including paused ones. An endpoint with a scope gets no pages.
pub async fn alert_endpoint_ids(transaction: &Transaction<'_>) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(
        LIST_ALERT_ENDPOINT_IDS = "
        SELECT endpoint_id FROM endpoints
         WHERE state <> 'removed' AND outbox_receives_alerts(event_types)
           AND aggregate_id IS NULL AND aggregate_group IS NULL"
    );
    transaction.fetch_column(&LIST_ALERT_ENDPOINT_IDS, &[]).await
}

/// Whether endpoints receive alerts, and each of them is paused or failed its latest requests.
pub async fn are_all_alert_endpoints_failing(session: &Session) -> Result<bool, DatabaseError> {
    statement!(
        LIST_PAUSE_STATES = "
        SELECT endpoint_id, state = 'paused' FROM endpoints
         WHERE state <> 'removed' AND outbox_receives_alerts(event_types)"
    );
    let endpoints: Vec<(Uuid, bool)> = session.fetch_pairs(&LIST_PAUSE_STATES, &[]).await?;
    if endpoints.is_empty() {
        return Ok(false);
    }
    let failing = super::failures::failing(session).await?;
    Ok(endpoints.iter().all(|(id, is_paused)| *is_paused || failing.iter().any(|other| other.endpoint_id == *id)))
}

/// Whether any endpoint receives alerts.
pub async fn has_alert_endpoint(client: &impl Sql) -> Result<bool, DatabaseError> {
    statement!(
        HAS_ALERT_ENDPOINT =
            "SELECT EXISTS (SELECT FROM endpoints WHERE state <> 'removed' AND outbox_receives_alerts(event_types))"
    );
    client.fetch_value(&HAS_ALERT_ENDPOINT, &[]).await
}
