//! Says what has been done to start a missing build, and which redelivery is advised now.

use jiff::Timestamp;
use surehook_core::model::outcome::advice::{self, Redelivery};
use surehook_outbox::store::operate::DeliveryStatus;
use uuid::Uuid;

use super::permission::Examined;
use super::sql::webhooks;
use crate::pushes::build_list::ExpectedBuildView;
use crate::{App, AppError};

/// The redeliveries of a missing build.
#[derive(Clone, Copy, Debug)]
pub struct BuildRedelivery {
    pub advised: Option<Redelivery>,
    /// Its webhook is queued.
    pub is_pending: bool,
    /// The latest redelivery, if it has become a dead letter.
    pub failed: Option<Uuid>,
    /// When the receiver accepted the latest webhook, if that was a redelivery.
    pub redelivered_at: Option<Timestamp>,
}

pub async fn redelivery(app: &App, build: &ExpectedBuildView) -> Result<BuildRedelivery, AppError> {
    // The build has the id of a redelivery only after that has arrived.
    let latest = webhooks::list(&app.database, build.endpoint_id, build.event_id).await?;
    let is_pending = latest.iter().any(|webhook| webhook.status == DeliveryStatus::Pending);
    let redeliveries = |status| latest.iter().filter(move |webhook| webhook.is_redelivery && webhook.status == status);
    let failed = redeliveries(DeliveryStatus::Failed).map(|webhook| webhook.delivery_id).next();
    let redelivered_at = redeliveries(DeliveryStatus::Published).filter_map(|webhook| webhook.ended_at).max();

    // A failed redelivery is replayed. Another one would only add a dead letter.
    let mut advised = None;
    if build.can_redeliver
        && !is_pending
        && failed.is_none()
        && let Some(examined) = Examined::find(app, build.delivery_id).await?
    {
        advised = advice::redeliveries(&examined.subject, examined.purpose, true).first().copied();
    }
    Ok(BuildRedelivery { advised, is_pending, failed, redelivered_at })
}
