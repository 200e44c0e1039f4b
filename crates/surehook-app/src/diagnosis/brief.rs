//! Diagnoses many deliveries at once, without suggesting steps. The number of queries does not depend on theirs.

use std::collections::HashMap;

use surehook_outbox::store::operate::{self, DeliveryStatus};
use uuid::Uuid;

use super::cause::Cause;
use super::sql::causes::last_failures;
use super::sql::states::{Explanation, Summary, summaries};
use super::waiting::{WaitKind, Waiting};
use crate::health::sql::delivery::workers_alive;
use crate::{App, AppError};

/// Why a delivery waits or has failed.
pub(crate) struct Brief {
    /// Has no attempts.
    pub(crate) facts: Explanation,
    /// The endpoint's format.
    pub(crate) format: String,
    /// For a pending delivery, the failure of the first one in its lane.
    pub(crate) cause: Option<Cause>,
    pub(crate) waiting: Option<WaitKind>,
}

/// Returns the briefs by delivery id. Unknown and expired deliveries have none.
pub(crate) async fn of_deliveries(app: &App, ids: &[Uuid]) -> Result<HashMap<Uuid, Brief>, AppError> {
    let summaries = summaries(&app.database, ids).await?;
    let failed = Vec::from_iter(summaries.iter().filter_map(|summary| failed_id(&summary.facts)));
    let failures = last_failures(&app.database, &failed).await?;
    let workers = workers_alive(&app.database).await?;
    let mut briefs = HashMap::new();
    let mut blockers = HashMap::new();
    for Summary { facts, format, locker } in summaries {
        let is_pending = facts.delivery.status == DeliveryStatus::Pending;
        if is_pending && locker.is_some() && !blockers.contains_key(&locker) {
            blockers.insert(locker.clone(), operate::lane_blocker(&app.database, facts.delivery.lane_id).await?);
        }
        let blocker = blockers.get(&locker).and_then(Option::as_ref);
        let waiting = Waiting::new(&facts, blocker, workers).filter(|_| is_pending).map(|waiting| waiting.kind);
        let cause = failed_id(&facts).and_then(|id| failures.get(&id)).cloned().map(Cause::new);
        briefs.insert(facts.delivery.delivery_id, Brief { facts, format, cause, waiting });
    }
    Ok(briefs)
}

/// The delivery whose last failure explains the status of this one.
fn failed_id(facts: &Explanation) -> Option<Uuid> {
    let id = facts.delivery.delivery_id;
    match facts.delivery.status {
        DeliveryStatus::Published => None,
        DeliveryStatus::Pending => facts.head_last_error.as_ref().map(|_| facts.head_delivery_id.unwrap_or(id)),
        DeliveryStatus::Failed | DeliveryStatus::Skipped | DeliveryStatus::Cancelled => Some(id),
    }
}
