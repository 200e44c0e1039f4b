//! Predicts how a delivery can be sent again, so that no page or advice offers what `replay` would refuse.

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::operate::{self, DeliveryStatus, Replayed, redeliver};
use uuid::Uuid;

use super::dead_letters::DeadLetterView;
use super::sql::webhooks;
use crate::pushes::build_list::ExpectedBuildView;
use crate::{App, AppError, deployments};

/// The redelivery that is possible now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedeliveryOffer {
    /// It is pending, its endpoint or body is gone, or only a rollback would deploy it.
    None,
    /// The receiver has not accepted it.
    SameId,
    /// The receiver has accepted its id, and may drop a repetition unless that has a new one.
    NewId,
    /// It is outdated, so it needs `force`.
    Forced,
}

/// What has been done to start a missing build, and what can be done now.
#[derive(Clone, Copy, Debug)]
pub struct BuildRedelivery {
    pub offer: RedeliveryOffer,
    /// Its webhook is queued.
    pub is_pending: bool,
    /// The latest redelivery, if it has become a dead letter.
    pub failed: Option<Uuid>,
    /// When the receiver accepted the latest webhook, if that was a redelivery.
    pub redelivered_at: Option<Timestamp>,
}

pub async fn of_delivery(app: &App, id: Uuid) -> Result<RedeliveryOffer, AppError> {
    let database = &app.database;
    let delivery = operate::show_delivery(database, id).await?;
    let Some(delivery) = delivery.filter(|delivery| !delivery.webhook_url.is_empty()) else {
        return Ok(RedeliveryOffer::None);
    };
    if webhooks::stored_deliveries(database, &[id]).await?.is_empty()
        || Box::pin(deployments::needs_rollback(database, id)).await?
    {
        return Ok(RedeliveryOffer::None);
    }

    Ok(match Box::pin(redeliver::refusal(database, id, subject_of)).await? {
        None if delivery.status == DeliveryStatus::Published => RedeliveryOffer::NewId,
        None => RedeliveryOffer::SameId,
        Some(Replayed::Outdated { .. }) => RedeliveryOffer::Forced,
        Some(_) => RedeliveryOffer::None,
    })
}

pub async fn of_build(app: &App, build: &ExpectedBuildView) -> Result<BuildRedelivery, AppError> {
    // The build has the id of a redelivery only after that has arrived.
    let latest = webhooks::list(&app.database, build.endpoint_id, build.event_id).await?;
    let is_pending = latest.iter().any(|webhook| webhook.status == DeliveryStatus::Pending);
    let redeliveries = |status| latest.iter().filter(move |webhook| webhook.is_redelivery && webhook.status == status);
    let failed = redeliveries(DeliveryStatus::Failed).map(|webhook| webhook.delivery_id).next();
    let redelivered_at = redeliveries(DeliveryStatus::Published).filter_map(|webhook| webhook.ended_at).max();

    // A failed redelivery is replayed. Another one would only add a dead letter.
    let is_offered = build.can_redeliver && !is_pending && failed.is_none();
    let offer = if is_offered { of_delivery(app, build.delivery_id).await? } else { RedeliveryOffer::None };
    Ok(BuildRedelivery { offer, is_pending, failed, redelivered_at })
}

/// The dead letters that a replay without `force` would skip, with the reasons as a job records them.
pub async fn skipped_letters(app: &App, letters: &[DeadLetterView]) -> Result<HashMap<Uuid, &'static str>, AppError> {
    let mut in_event_order = Vec::from_iter(letters);
    in_event_order.sort_by_key(|letter| (letter.event_created_at, letter.lane_id, letter.seq));
    let ids = in_event_order.iter().map(|letter| letter.delivery_id).collect();

    let refusals = Box::pin(operate::replay_refusals(&app.database, ids, subject_of)).await?;
    Ok(refusals.into_iter().filter_map(|(id, refusal)| Some((id, refusal.skip_word()?))).collect())
}
