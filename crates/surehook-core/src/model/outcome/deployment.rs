//! Decides what became of an update at a deploy hook, from its delivery and the gate's decision about its ref.
//!
//! [`crate::model::deployments`] makes that decision, and the gate enforces it. This module only reports it.

use serde::{Deserialize, Serialize};
use surehook_outbox::model::purpose::DeployRule;
use utoipa::ToSchema;
use uuid::Uuid;

use super::delivery::{DeliveryOutcome, Obstacle, Wait};
use crate::model::deployments::DeploymentState;
use crate::model::pushes::result::ProgressResult;

/// What became of an update at a deploy hook.
///
/// A `detail` is the decider's stored explanation, which is only shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeploymentOutcome {
    /// Only its delivery is outstanding.
    Queued,
    /// The endpoint is paused, and the gate has yet to examine the update's checks.
    Unexamined,
    /// It is its ref's candidate, and its checks have not ended.
    AwaitsChecks { detail: String },
    /// The decider has yet to queue it again.
    AwaitsRelease { detail: String },
    /// It is sent only if this newer commit, which follows it directly, turns out to need no build.
    HeldBack { by: String },
    /// Its build has not passed, and the CI server or an alert about the build says so.
    Held { detail: String },
    /// Its build has ended without a pass or a failure.
    Stuck { detail: String },
    /// The ref has a newer update, with this commit. `None` stands for its deletion.
    Replaced { by: Option<String> },
    /// A forced redelivery has taken the place of everything pushed before it.
    RolledPast,
    /// By another tag, or an update that has no event.
    Superseded { detail: String },
    /// It needs no build, so the update before it stands for the ref.
    PassedOver,
    /// It needs no build, changes none of the endpoint's paths, or is not selected any more.
    Unneeded { detail: String },
    /// It was withheld before the endpoint got its present `send`.
    WithheldEarlier,
    /// The receiver has accepted it.
    Sent,
    /// Its delivery is a dead letter, or was skipped or cancelled.
    Failed,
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

/// A push at a deploy hook, and the state of its ref there.
#[derive(Clone, Debug)]
pub struct DeploymentFacts {
    pub rule: DeployRule,
    /// The push's number in its repository.
    pub sequence: i64,
    /// The value that it gave its ref.
    pub after: String,
    /// `None` until a delivery of the ref has reached the gate.
    pub decision: Option<RefDecision>,
    /// The ref's newest update that has a delivery. It is read only if the decider may not have seen it.
    pub newest: Option<NewestUpdate>,
}

/// The stored decision about a ref. The comments of the table `deployments` describe the fields.
#[derive(Clone, Debug)]
pub struct RefDecision {
    pub state: DeploymentState,
    pub detail: String,
    pub event_id: Option<Uuid>,
    pub sequence: i64,
    pub commit_sha: Option<String>,
    pub head_sequence: i64,
    pub commits: Vec<String>,
    pub requested_sequence: i64,
    pub forced_sequence: i64,
    pub forced_delivery_ids: Vec<Uuid>,
    /// Further decisions are due.
    pub is_open: bool,
}

/// An update that the decider will make its ref's candidate.
#[derive(Clone, Debug)]
pub struct NewestUpdate {
    pub sequence: i64,
    /// `None` for a deletion.
    pub commit: Option<String>,
    /// The branch's previous head, if it still contains that.
    pub previous_head: Option<String>,
}

impl DeploymentFacts {
    fn is_being_sent(&self, wait: &Wait) -> bool {
        let is_admitted = self.decision.as_ref().is_some_and(|decision| decision.requested_sequence == self.sequence);
        is_admitted && wait.ahead == 0 && matches!(wait.obstacle, Obstacle::InFlight { .. })
    }
}

impl DeploymentOutcome {
    /// What would become of a delivery if it were pending. It is [`Self::Queued`] unless the gate would withhold it.
    pub fn if_queued(facts: &DeploymentFacts, delivery_id: Uuid) -> Self {
        Self::beside_decision(facts, delivery_id, Self::Queued, Self::Queued, false)
    }

    pub(super) fn decide(facts: &DeploymentFacts, delivery_id: Uuid, delivery: &DeliveryOutcome) -> Self {
        let by_delivery = match delivery {
            DeliveryOutcome::Delivered { .. } => return Self::Sent,
            // No later decision stops a request that the gate has admitted.
            DeliveryOutcome::Pending(wait) if facts.is_being_sent(wait) => return Self::Queued,
            DeliveryOutcome::Absent(_) | DeliveryOutcome::Pending(_) => Self::Queued,
            DeliveryOutcome::Ended(reason) if reason.is_withheld() => Self::WithheldEarlier,
            DeliveryOutcome::Ended(_) | DeliveryOutcome::Dead { .. } | DeliveryOutcome::Cancelled => Self::Failed,
        };
        let is_paused =
            matches!(delivery, DeliveryOutcome::Pending(wait) if matches!(wait.obstacle, Obstacle::Paused { .. }));
        let undecided = match facts.rule {
            DeployRule::IfPassed if is_paused => Self::Unexamined,
            DeployRule::IfPassed | DeployRule::Latest => by_delivery.clone(),
        };
        Self::beside_decision(facts, delivery_id, by_delivery, undecided, delivery.is_withheld())
    }

    /// `by_delivery` applies if the gate admits the update, and `undecided` until the gate has examined it.
    fn beside_decision(
        facts: &DeploymentFacts,
        delivery_id: Uuid,
        by_delivery: Self,
        undecided: Self,
        is_withheld: bool,
    ) -> Self {
        let Some(decision) = &facts.decision else { return Self::behind_newest(facts).unwrap_or(undecided) };
        let detail = decision.detail.clone();

        // A rollback passes the gate as long as the endpoint selects its ref.
        if decision.forced_delivery_ids.contains(&delivery_id) {
            let is_excluded = is_withheld && decision.state == DeploymentState::Unneeded;
            return if is_excluded { Self::Unneeded { detail } } else { by_delivery };
        }
        if facts.sequence <= decision.forced_sequence {
            return Self::RolledPast;
        }

        // Another update is the ref's candidate, or is about to be.
        if facts.sequence < decision.sequence {
            return Self::behind_candidate(facts, decision);
        }
        if facts.sequence > decision.sequence && facts.sequence <= decision.head_sequence {
            return Self::PassedOver;
        }
        if let Some(outcome) = Self::behind_newest(facts) {
            return outcome;
        }
        let is_candidate = facts.sequence == decision.sequence;
        if !is_candidate && (decision.event_id.is_some() || !is_withheld) {
            return undecided;
        }

        match decision.state {
            DeploymentState::Cleared if is_withheld && decision.is_open => Self::AwaitsRelease { detail },
            DeploymentState::Cleared => by_delivery,
            DeploymentState::Waiting if is_candidate => Self::AwaitsChecks { detail },
            DeploymentState::Waiting => Self::AwaitsRelease { detail },
            DeploymentState::Held => Self::Held { detail },
            DeploymentState::Stuck => Self::Stuck { detail },
            DeploymentState::Unneeded => Self::Unneeded { detail },
            DeploymentState::Superseded => Self::Superseded { detail },
        }
    }

    fn behind_candidate(facts: &DeploymentFacts, decision: &RefDecision) -> Self {
        // While the candidate may need no build, the decider lists the head before it last.
        let may_be_sent = decision.state == DeploymentState::Waiting && decision.commits.last() == Some(&facts.after);
        match decision.commit_sha.clone() {
            Some(by) if may_be_sent && by != facts.after => Self::HeldBack { by },
            by => Self::Replaced { by },
        }
    }

    /// Anticipates the decider, which does not run while the endpoint is paused, or before a worker asks it.
    fn behind_newest(facts: &DeploymentFacts) -> Option<Self> {
        let decided_sequence = facts.decision.as_ref().map_or(0, |decision| decision.head_sequence);
        let newest = facts.newest.as_ref().filter(|newest| newest.sequence > facts.sequence.max(decided_sequence))?;
        let may_be_sent = match facts.rule {
            DeployRule::Latest => false,
            DeployRule::IfPassed => newest.previous_head.as_ref() == Some(&facts.after),
        };
        Some(match newest.commit.clone() {
            Some(by) if may_be_sent => Self::HeldBack { by },
            by => Self::Replaced { by },
        })
    }

    pub fn stage(&self) -> DeploymentStage {
        match self {
            Self::Queued
            | Self::Unexamined
            | Self::AwaitsChecks { .. }
            | Self::AwaitsRelease { .. }
            | Self::HeldBack { .. } => DeploymentStage::Waiting,
            Self::Held { .. } | Self::Stuck { .. } => DeploymentStage::Held,
            Self::Replaced { .. } | Self::RolledPast | Self::Superseded { .. } => DeploymentStage::Superseded,
            Self::PassedOver | Self::Unneeded { .. } | Self::WithheldEarlier => DeploymentStage::Unneeded,
            Self::Sent => DeploymentStage::Sent,
            Self::Failed => DeploymentStage::Failed,
        }
    }
}

impl DeploymentStage {
    /// The result for `status --wait=deploy`.
    pub fn result(self) -> ProgressResult {
        match self {
            Self::Waiting => ProgressResult::Pending,
            Self::Held | Self::Superseded | Self::Failed => ProgressResult::Failure,
            Self::Unneeded => ProgressResult::NotSent,
            Self::Sent => ProgressResult::Success,
        }
    }
}
