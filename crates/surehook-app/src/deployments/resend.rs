//! Handles an operator's redelivery or replay at an endpoint that deploys.

use surehook_core::model::deployments::DeploymentState;
use surehook_outbox::store::operate::{self, ReplaySettings, Replayed, redeliver};
use surehook_runtime::Database;
use uuid::Uuid;

use super::selection;
use super::sql::{self, DeployedRef, Push};
use crate::AppError;

/// Handles the request to send `asked` again, which is one of these deliveries of an event. Returns `None` if the caller
/// queues them as for any endpoint.
///
/// With `force` it is a rollback. Without, it refuses what the gate would withhold, so that the operator learns why.
pub(crate) async fn resend(
    database: &Database,
    asked: Uuid,
    delivery_ids: &[Uuid],
    force: bool,
) -> Result<Option<Replayed>, AppError> {
    let Some((deployed, push)) = find(database, asked).await? else { return Ok(None) };
    if let Some(reason) = selection::exclusion(database, deployed.endpoint_id, &push.event).await? {
        return Err(AppError::conflict(format!("Delivery {asked} cannot be deployed: {reason}.")));
    }
    if force {
        return Ok(Some(roll_back(database, &deployed, &push, (asked, delivery_ids)).await?));
    }

    let refusing = deployed.read(database).await?.filter(|row| !row.admits(push.event_id, asked));
    let Some(row) = refusing else { return Ok(None) };
    let is_explained = row.event_id == Some(push.event_id) && row.state != DeploymentState::Cleared;
    let reason = if is_explained { &row.detail } else { "another update stands for its ref" };
    let message = format!("Delivery {asked} cannot be deployed: {reason}.");
    Err(AppError::conflict(message).hint(rollback_hint(asked)))
}

/// The only way to send a delivery that the gate refuses.
pub(crate) fn rollback_hint(delivery_id: Uuid) -> String {
    format!(
        "A rollback deploys it even if its build has failed, in place of everything pushed so far: \
         surehook delivery redeliver {delivery_id} --force"
    )
}

/// Whether [`resend`] would refuse this delivery without `force`.
pub(crate) async fn needs_rollback(database: &Database, delivery_id: Uuid) -> Result<bool, AppError> {
    let Some((deployed, push)) = find(database, delivery_id).await? else { return Ok(false) };
    Ok(deployed.read(database).await?.is_some_and(|row| !row.admits(push.event_id, delivery_id)))
}

/// Queues the deliveries under new ids, which the gate admits. Returns the outcome for `asked`.
async fn roll_back(
    database: &Database,
    deployed: &DeployedRef,
    push: &Push,
    (asked, delivery_ids): (Uuid, &[Uuid]),
) -> Result<Replayed, AppError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let settings = ReplaySettings { subject_of: None, new_id: true };
    let mut new_ids = Vec::new();
    let mut outcome = Replayed::Unknown;
    for &id in delivery_ids {
        let queued = redeliver::redeliver_in(&transaction, id, &settings).await?;
        let (Replayed::Appended { delivery_id, .. } | Replayed::Revived { delivery_id }) = queued else {
            return Ok(queued);
        };
        new_ids.push(delivery_id);
        if id == asked {
            outcome = queued;
        }
    }
    deployed.ask(&transaction, &push.event, None).await?;
    deployed.force(&transaction, push, &new_ids).await?;
    transaction.commit().await?;
    Ok(outcome)
}

/// `None` unless it is the delivery of a push to an endpoint that deploys.
async fn find(database: &Database, delivery_id: Uuid) -> Result<Option<(DeployedRef, Push)>, AppError> {
    let Some(delivery) = operate::show_delivery(database, delivery_id).await? else { return Ok(None) };
    if sql::deploying(database, &[delivery.endpoint_id]).await?.is_empty() {
        return Ok(None);
    }
    let push = Push::read(database, delivery.event_id).await?;
    Ok(push.map(|push| (DeployedRef::of(delivery.endpoint_id, &push.event), push)))
}
