//! Says what an update waits for at an endpoint that deploys, or what has superseded it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use serde::{Deserialize, Serialize};
use surehook_core::model::deployments::DeploymentState;
use surehook_core::model::pushes::result::ProgressResult;
use surehook_outbox::model::wait_reason::WaitReason;
use surehook_outbox::store::operate::{Delivery, DeliveryStatus};
use surehook_runtime::{Database, DatabaseError};
use utoipa::ToSchema;
use uuid::Uuid;

use super::sql::{self, DeployedRef, Deployment};
use crate::builds::sql::events::inspect_pushes;

const WITHHELD_EARLIER: &str = "it was withheld before the endpoint's --send changed";

/// What became of a push at an endpoint that sends `latest` or `if-passed`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DeploymentProgress {
    pub state: DeploymentStage,
    /// The reason for the state, for people.
    pub detail: String,
    /// The state is `waiting`, and the commit's checks must end first.
    pub awaits_checks: bool,
}

/// How far a deployment has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DeploymentStage {
    /// For its build, or for the receiver.
    Waiting,
    /// Its build has not passed. A rerun that passes still sends it.
    Held,
    /// By a newer update, another tag or a forced redelivery.
    Superseded,
    /// It needs no build, changes none of the endpoint's paths, or is not selected any more.
    Unneeded,
    /// The receiver has accepted it.
    Sent,
    /// It is a dead letter, or an operator skipped it.
    Failed,
}

impl DeploymentStage {
    /// The result for `status --wait=deploy`.
    pub(crate) fn result(self) -> ProgressResult {
        match self {
            Self::Waiting => ProgressResult::Pending,
            Self::Held | Self::Superseded | Self::Failed => ProgressResult::Failure,
            Self::Unneeded => ProgressResult::NotSent,
            Self::Sent => ProgressResult::Success,
        }
    }
}

/// By delivery, for those whose endpoints deploy. An empty detail means that the delivery's own state is the reason.
pub(crate) async fn progress(
    database: &Database,
    deliveries: &[&Delivery],
) -> Result<HashMap<Uuid, DeploymentProgress>, DatabaseError> {
    if deliveries.is_empty() {
        return Ok(HashMap::new());
    }
    let deploying = sql::deploying(database, &Vec::from_iter(deliveries.iter().map(|own| own.endpoint_id))).await?;
    let deliveries = Vec::from_iter(deliveries.iter().filter(|own| deploying.contains(&own.endpoint_id)));

    let mut updates = Vec::new();
    let mut event_ids = Vec::from_iter(deliveries.iter().map(|own| own.event_id));
    event_ids.sort_unstable();
    event_ids.dedup();
    inspect_pushes(database, &event_ids, |event_id, _, push| {
        for &&shown in deliveries.iter().filter(|own| own.event_id == event_id) {
            updates.push((shown, DeployedRef::of(shown.endpoint_id, &push), push.sequence, push.after.clone()));
        }
    })
    .await?;

    let mut rows = HashMap::new();
    let mut found = HashMap::new();
    for (shown, deployed, sequence, after) in updates {
        let row = match rows.entry(deployed.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(deployed.read(database).await?),
        };
        let (state, detail) = describe(shown, sequence, &after, row.as_ref());
        let is_undecided = |row: &Deployment| row.sequence == sequence && row.state == DeploymentState::Waiting;
        let awaits_checks = state == DeploymentStage::Waiting && row.as_ref().is_some_and(is_undecided);
        found.insert(shown.delivery_id, DeploymentProgress { state, detail, awaits_checks });
    }
    Ok(found)
}

fn describe(delivery: &Delivery, sequence: i64, after: &str, row: Option<&Deployment>) -> (DeploymentStage, String) {
    use DeploymentStage::{Failed, Held, Sent, Superseded, Unneeded, Waiting};
    let is_withheld = delivery.is_withheld();
    let by_delivery = match delivery.status {
        DeliveryStatus::Published => return (Sent, String::new()),
        DeliveryStatus::Pending => (Waiting, String::new()),
        DeliveryStatus::Skipped if is_withheld => (Unneeded, WITHHELD_EARLIER.to_owned()),
        DeliveryStatus::Skipped | DeliveryStatus::Failed | DeliveryStatus::Cancelled => (Failed, String::new()),
    };
    let Some(row) = row else { return by_delivery };
    if row.forced_delivery_ids.contains(&delivery.delivery_id) {
        let is_excluded = is_withheld && row.state == DeploymentState::Unneeded;
        return if is_excluded { (Unneeded, row.detail.clone()) } else { by_delivery };
    }

    if sequence <= row.forced_sequence {
        return (Superseded, "superseded by a forced redelivery".to_owned());
    }
    if sequence < row.sequence {
        let newer = row.commit_sha.as_ref().map_or("the deletion of the ref".to_owned(), |sha| format!("{sha:.7}"));
        let may_be_sent = row.state == DeploymentState::Waiting
            && row.commit_sha.as_deref() != Some(after)
            && row.commits.last().is_some_and(|previous_head| previous_head == after);
        if may_be_sent {
            return (Waiting, format!("held back by {newer}, unless that needs no build"));
        }
        return (Superseded, format!("superseded by {newer}"));
    }
    if sequence > row.sequence && sequence <= row.head_sequence {
        return (Unneeded, "it needs no build, so the update before it stands for the ref".to_owned());
    }
    if sequence > row.sequence && (row.event_id.is_some() || !is_withheld) {
        return by_delivery;
    }

    let stage = match row.state {
        DeploymentState::Cleared if is_withheld && row.is_open => Waiting,
        DeploymentState::Cleared if row.is_busy && delivery.next_attempt_at.is_some() => {
            return (Waiting, WaitReason::AbandonedRequest.description().to_owned());
        }
        DeploymentState::Cleared => return by_delivery,
        DeploymentState::Waiting => Waiting,
        DeploymentState::Held | DeploymentState::Stuck => Held,
        DeploymentState::Unneeded => Unneeded,
        DeploymentState::Superseded => Superseded,
    };
    (stage, row.detail.clone())
}
