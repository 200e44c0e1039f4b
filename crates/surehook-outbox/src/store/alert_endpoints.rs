//! Reads the alert endpoints for a watchdog, which sends to them while the database is unavailable.

use super::claim::target_of;
use super::routing::subscription;
use super::{DatabaseError, Session};
use crate::model::routing::Subscription;
use crate::model::target::Target;

/// Everything that is needed to send an alert to an endpoint.
#[derive(Clone, Debug)]
pub struct AlertEndpoint {
    /// Its destination and secrets.
    pub target: Target,
    /// Its format and template.
    pub subscription: Subscription,
    /// Whether deliveries are waiting for it.
    pub has_pending: bool,
}

/// Lists the active HTTP endpoints that receive alerts, except those whose secrets this process cannot decrypt.
pub async fn alert_endpoints(session: &Session) -> Result<Vec<AlertEndpoint>, DatabaseError> {
    let sql = "
        SELECT e.endpoint_id, EXISTS (SELECT FROM outbox_lanes AS l WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL)
          FROM endpoints AS e
         WHERE e.state = 'active' AND 'surehook.alert' = ANY (e.event_types) AND e.aggregate_id IS NULL AND e.aggregate_group IS NULL
         ORDER BY e.created_at LIMIT 100";
    let mut endpoints = Vec::new();
    for row in session.query(sql, &[]).await? {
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
        let endpoint_id: uuid::Uuid = row.try_get(0)?;
        let is_paused: bool = row.try_get(1)?;
        if !is_paused && failing.iter().all(|endpoint| endpoint.endpoint_id != endpoint_id) {
            return Ok(false);
        }
    }
    Ok(true)
}
