//! Rolls a deploy hook back, and reads what the gate would do with a delivery that is sent again.

use std::slice;

use surehook_core::model::outcome::DeploymentOutcome;
use surehook_core::model::outcome::delivery::DeliveryFacts;
use surehook_outbox::store::operate::{self, ReplaySettings, Replayed, redeliver};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::sql::{DeployedRef, Push};
use super::{read_facts, selection};

/// What would become of a delivery if it were queued now, and why the endpoint may not get it even with force.
/// Both are `None` unless it is the delivery of a push to an endpoint that deploys.
pub(crate) async fn if_queued(
    database: &Database,
    facts: &DeliveryFacts,
) -> Result<(Option<DeploymentOutcome>, Option<String>), DatabaseError> {
    let delivery = &facts.delivery;
    let update = Box::pin(read_facts(database, slice::from_ref(facts))).await?.remove(&delivery.delivery_id);
    let Some(update) = update else { return Ok((None, None)) };
    let Some(push) = Push::read(database, delivery.event_id).await? else { return Ok((None, None)) };

    let exclusion = selection::exclusion(database, delivery.endpoint_id, &push.event).await?;
    Ok((Some(DeploymentOutcome::if_queued(&update, delivery.delivery_id)), exclusion))
}

/// Queues these deliveries of one push under new ids, which the gate admits. Returns the outcome for `asked`.
pub(crate) async fn roll_back(
    database: &Database,
    asked: Uuid,
    delivery_ids: &[Uuid],
) -> Result<Replayed, DatabaseError> {
    let Some(delivery) = operate::show_delivery(database, asked).await? else { return Ok(Replayed::Unknown) };
    let Some(push) = Push::read(database, delivery.event_id).await? else { return Ok(Replayed::BodyMissing) };
    let deployed = DeployedRef::of(delivery.endpoint_id, &push.event);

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
    deployed.force(&transaction, &push, &new_ids).await?;
    transaction.commit().await?;
    Ok(outcome)
}
