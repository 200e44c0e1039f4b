//! Retries all of an endpoint's waiting deliveries, and reports what still holds them back.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::outcome::permit::EndpointAction;
use surehook_core::model::outcome::text::advice::{self, Effect};
use surehook_core::model::outcome::{OutcomeFacts, decide};
use surehook_outbox::store::operate::head::retry_endpoint;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{find, permission, show, sql};
use crate::outcomes::sql::deliveries;
use crate::wording::count;
use crate::{App, AppError};

/// The result of retrying an endpoint's deliveries.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RetriedEndpoint {
    pub name: String,
    /// Deliveries that were waiting for a retry or blocking their queue, and are due now. Those behind them follow.
    pub retried: u64,
    /// All pending deliveries.
    pub pending: i64,
    /// Why not all of them are being sent now, and how to lift that, for people.
    pub obstacle: Option<String>,
}

impl RetriedEndpoint {
    pub fn message(&self) -> String {
        let name = &self.name;
        let pending = count(self.pending, "pending delivery", "pending deliveries");
        match (&self.obstacle, self.pending) {
            (_, 0) => format!(
                "Endpoint {name} has no pending deliveries. \
                 To send its dead letters, run: surehook dlq replay --endpoint {name}"
            ),
            (Some(obstacle), _) => format!("Endpoint {name} has {pending}. {obstacle}"),
            (None, _) => format!("Retrying {pending} of endpoint {name} now."),
        }
    }
}

/// Retries all waiting deliveries now, including dead letters that block them. Idempotent.
pub async fn retry(app: &App, name: &str) -> Result<RetriedEndpoint, AppError> {
    let endpoint = find(app, name).await?;
    permission::require(app, &app.database.session().await?, &endpoint, EndpointAction::Retry).await?;
    let pending = show(app, name).await?.endpoint.pending;
    let change = retry_endpoint(&app.database, endpoint.endpoint_id);
    let retried = app.audited("endpoint.retry", &endpoint.name, json!({}), change).await?;

    // A lane that a worker has claimed shows no obstacle, so the workers are woken last.
    let mut obstacle = Box::pin(first_obstacle(app, endpoint.endpoint_id)).await?;
    app.wake_workers().await;
    if obstacle.is_none() && pending > 1 {
        obstacle = advice::only_newest(endpoint.purpose().duty).map(String::from);
    }
    Ok(RetriedEndpoint { name: endpoint.name, retried, pending, obstacle })
}

async fn first_obstacle(app: &App, endpoint_id: Uuid) -> Result<Option<String>, AppError> {
    let delivery_ids = sql::last_of_lanes(&app.database, endpoint_id).await?;
    Ok(deliveries::read(&app.database, &delivery_ids).await?.iter().find_map(|facts| {
        let outcome = decide(OutcomeFacts { delivery: facts, deployment: None, build: None, absent_judge: None });
        advice::obstacle(&outcome, facts, Effect::Retried, app.actor.role())
    }))
}
