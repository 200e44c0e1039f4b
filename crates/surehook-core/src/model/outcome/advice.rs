//! Chooses the actions that help a delivery, in the order in which to try them. Pure.
//!
//! Each is advised only if [`permit`] allows it. Advice is for an administrator, and becomes a command or a button last.

use serde::{Deserialize, Serialize};
use surehook_outbox::model::purpose::Purpose;
use utoipa::ToSchema;
use uuid::Uuid;

use super::DeliveryOutcome;
use super::delivery::{Obstacle, Wait};
use super::failure::{CauseKind, Failure};
use super::permit::{Action, Actor, DeliveryAction, DeliverySubject, Refusal, permit};

/// A suggested step, to be shown as a command or a button. `endpoint` is an endpoint's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "action", rename_all = "snake_case")]
#[schema(as = Action)]
pub enum Step {
    Explain { delivery_id: Uuid },
    Retry { delivery_id: Uuid },
    Skip { delivery_id: Uuid },
    Replay { delivery_id: Uuid, force: bool },
    Dismiss { delivery_id: Uuid },
    ShowEndpoint { endpoint: String },
    TestEndpoint { endpoint: String },
    ResumeEndpoint { endpoint: String },
    SetUrl { endpoint: String, url: String },
    SetSecret { endpoint: String },
    AllowPrivate { endpoint: String },
    AcceptConflicts { endpoint: String },
    CheckHealth,
}

/// A way to send a delivered, withheld or skipped webhook again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redelivery {
    SameId,
    /// The receiver has accepted its id, and may drop a repetition of that.
    NewId,
    /// It is outdated, so it needs force.
    OutOfOrder,
}

/// The facts that decide which change of an endpoint may fix a failure.
pub struct FailureFacts<'a> {
    pub failure: &'a Failure,
    /// The target of a redirect, if the endpoint can take it as its URL without losing anything.
    pub new_url: Option<String>,
    /// The response may come from the receiver's check of the signature, and not from a firewall.
    pub may_reject_signature: bool,
    /// A test of the endpoint is permitted.
    pub can_test: bool,
}

/// The changes and tests of the endpoint that may fix a failure.
pub fn for_failure(endpoint: &str, facts: FailureFacts<'_>) -> Vec<Step> {
    let name = endpoint.to_owned();
    let change = match facts.failure.kind() {
        CauseKind::Redirect => facts.new_url.map(|url| Step::SetUrl { endpoint: name, url }),
        CauseKind::Unauthorized if facts.may_reject_signature => Some(Step::SetSecret { endpoint: name }),
        CauseKind::PrivateAddress => Some(Step::AllowPrivate { endpoint: name }),
        CauseKind::Conflict => Some(Step::AcceptConflicts { endpoint: name }),
        CauseKind::Unauthorized | CauseKind::Unreachable | CauseKind::Unavailable | CauseKind::ServerError => None,
        CauseKind::Dns
        | CauseKind::Certificate
        | CauseKind::Timeout
        | CauseKind::WrongUrl
        | CauseKind::Gone
        | CauseKind::Rejected
        | CauseKind::NotSent
        | CauseKind::Other => Some(Step::ShowEndpoint { endpoint: name }),
    };

    let mut steps: Vec<Step> = change.into_iter().collect();
    // A receiver whose rules refuse with 403, such as adnanh/webhook, still refuses a ping after it has been corrected.
    if facts.can_test && facts.failure.status_code != Some(403) {
        steps.push(Step::TestEndpoint { endpoint: endpoint.to_owned() });
    }
    steps
}

/// The first step towards lifting the obstacle of a pending delivery, if a person can take one.
pub fn for_obstacle(wait: &Wait, endpoint: &str) -> Option<Step> {
    match wait.obstacle {
        Obstacle::Paused { .. } => Some(Step::ResumeEndpoint { endpoint: endpoint.to_owned() }),
        Obstacle::NoWorker
        | Obstacle::LeaseExpired { .. }
        | Obstacle::Due { .. }
        | Obstacle::SlowDatabase
        | Obstacle::AwaitsCapture => Some(Step::CheckHealth),
        Obstacle::BackingOff { .. } | Obstacle::DeadLetter => {
            wait.head_id.map(|delivery_id| Step::Explain { delivery_id })
        }
        Obstacle::EndpointRemoved
        | Obstacle::OpenTransaction(_)
        | Obstacle::InFlight { .. }
        | Obstacle::AbandonedRequest { .. } => None,
    }
}

/// How to get a pending delivery sent, or out of the way. `head` is the first delivery of its lane, which may be itself.
pub fn for_pending(wait: &Wait, head: &DeliverySubject, purpose: Purpose) -> Vec<Step> {
    if !matches!(wait.obstacle, Obstacle::BackingOff { .. } | Obstacle::DeadLetter) {
        return for_obstacle(wait, &head.endpoint).into_iter().collect();
    }

    // The button of this step retries, and its command redelivers.
    let mut steps = Vec::new();
    let retries = [DeliveryAction::Retry, DeliveryAction::Redeliver { force: false }];
    if retries.into_iter().all(|action| check(action, head, purpose).is_ok()) {
        steps.push(Step::Retry { delivery_id: head.delivery_id });
    }
    // Skipping is advised only for the delivery that was asked about.
    if wait.head_id.is_none() && check(DeliveryAction::Skip { force: false }, head, purpose).is_ok() {
        steps.push(Step::Skip { delivery_id: head.delivery_id });
    }
    steps
}

/// How to resolve a dead letter: by sending it, or else by giving it up.
pub fn for_dead_letter(subject: &DeliverySubject, purpose: Purpose) -> Vec<Step> {
    let delivery_id = subject.delivery_id;
    let mut steps = Vec::new();
    if let Some(force) = needed_force(subject, purpose, |force| DeliveryAction::Replay { force }) {
        steps.push(Step::Replay { delivery_id, force });
    }
    if check(DeliveryAction::Skip { force: false }, subject, purpose).is_ok() {
        steps.push(Step::Skip { delivery_id });
    }
    if check(DeliveryAction::Dismiss, subject, purpose).is_ok() {
        steps.push(Step::Dismiss { delivery_id });
    }
    steps
}

/// The ways to send a webhook that has ended without becoming a dead letter.
pub fn redeliveries(subject: &DeliverySubject, purpose: Purpose, is_build_missing: bool) -> Vec<Redelivery> {
    let in_order = match subject.outcome {
        // The same id has started no build, and the CI server may drop it as a duplicate.
        DeliveryOutcome::Delivered { .. } if is_build_missing => vec![Redelivery::NewId],
        DeliveryOutcome::Delivered { .. } => vec![Redelivery::SameId, Redelivery::NewId],
        DeliveryOutcome::Ended(_) => vec![Redelivery::SameId],
        DeliveryOutcome::Absent(_)
        | DeliveryOutcome::Pending(_)
        | DeliveryOutcome::Dead { .. }
        | DeliveryOutcome::Cancelled => return Vec::new(),
    };
    match needed_force(subject, purpose, |force| DeliveryAction::Redeliver { force }) {
        Some(false) => in_order,
        Some(true) => vec![Redelivery::OutOfOrder],
        None => Vec::new(),
    }
}

/// Whether an administrator may take this action.
pub fn check(action: DeliveryAction, subject: &DeliverySubject, purpose: Purpose) -> Result<(), Refusal> {
    permit(Action::OnDelivery(action, subject), purpose, Actor::Administrator)
}

/// Whether sending it needs force. `None` if it cannot be sent, or only as a rollback, which is never advised.
fn needed_force(subject: &DeliverySubject, purpose: Purpose, action: fn(bool) -> DeliveryAction) -> Option<bool> {
    if check(action(false), subject, purpose).is_ok() {
        return Some(false);
    }
    let can_force = !subject.is_rollback(true) && check(action(true), subject, purpose).is_ok();
    can_force.then_some(true)
}
