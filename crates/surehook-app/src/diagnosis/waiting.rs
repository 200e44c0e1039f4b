//! Determines why a pending delivery is waiting. Pure.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_outbox::model::endpoint::EndpointState;
use surehook_outbox::model::wait_reason::WaitReason;
use surehook_outbox::store::operate::Blocker;
use utoipa::ToSchema;

use super::Action;
use super::sql::states::{Explanation, LaneStatus};
use crate::wording::when;

/// The reason why the lane of a pending delivery is not advancing.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Waiting {
    pub(crate) kind: WaitKind,
    pub message: String,
}

/// The conditions that delay a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum WaitKind {
    EndpointPaused,
    EndpointRemoved,
    OpenTransaction,
    NoWorker,
    InFlight,
    LeaseExpired,
    Due,
    BackingOff,
    BlockedByDeadLetter,
    AwaitingCapture,
}

impl Waiting {
    /// Returns `None` if the lane became idle after the delivery was read.
    pub(crate) fn new(facts: &Explanation, blocker: Option<&Blocker>, workers: i64) -> Option<Self> {
        let at = |time: &Timestamp| when(*time, facts.as_of);
        let (kind, message) = match (facts.endpoint_state, &facts.lane, blocker) {
            (EndpointState::Paused, ..) => {
                let reason = facts.endpoint_state_reason.as_deref().unwrap_or("no reason given");
                (WaitKind::EndpointPaused, format!("The endpoint is paused ({reason})."))
            }
            (EndpointState::Removed, ..) => {
                (WaitKind::EndpointRemoved, "The endpoint was removed, so the delivery will be cancelled.".into())
            }
            (_, LaneStatus::Idle, _) => return None,
            (.., Some(blocker)) => (WaitKind::OpenTransaction, describe_blocker(blocker, facts.as_of)),
            (_, LaneStatus::Blocked, _) => (
                WaitKind::BlockedByDeadLetter,
                "The first is a dead letter, and the endpoint is set to block on those.".into(),
            ),
            (_, LaneStatus::Parked, _) => (
                WaitKind::AwaitingCapture,
                "The database was restored, and no server has captured the repository since.".into(),
            ),
            _ if workers > 0 && facts.head_wait_reason == Some(WaitReason::SlowDatabase) => (
                WaitKind::Due,
                format!("A worker had to postpone it, because {}.", WaitReason::SlowDatabase.description()),
            ),
            (_, LaneStatus::Leased { owner, node, until }, _) => {
                let worker = node.clone().unwrap_or_else(|| owner.to_string());
                (WaitKind::InFlight, format!("Worker {worker} is sending now. Its lease expires {}.", at(until)))
            }
            _ if workers == 0 => {
                (WaitKind::NoWorker, "No worker is running. Nothing is sent until a server or worker starts.".into())
            }
            (_, LaneStatus::LeaseExpired { owner, since }, _) => (
                WaitKind::LeaseExpired,
                format!("The lease of worker {owner} expired {}. Another worker will take over.", at(since)),
            ),
            (_, LaneStatus::Due { since }, _) => (
                WaitKind::Due,
                format!("The next attempt became due {} and starts when the endpoint has capacity.", at(since)),
            ),
            (_, LaneStatus::BackingOff { until }, _) => {
                (WaitKind::BackingOff, format!("The next automatic retry is due {}.", at(until)))
            }
        };
        Some(Self { kind, message })
    }

    pub(crate) fn actions(&self, facts: &Explanation) -> Vec<Action> {
        let delivery_id = facts.delivery.delivery_id;
        match self.kind {
            WaitKind::EndpointPaused => vec![Action::ResumeEndpoint { endpoint: facts.delivery.endpoint_name.clone() }],
            WaitKind::NoWorker | WaitKind::LeaseExpired | WaitKind::Due | WaitKind::AwaitingCapture => {
                vec![Action::CheckHealth]
            }
            // Skipping is offered only for the delivery that was asked about.
            WaitKind::BackingOff | WaitKind::BlockedByDeadLetter => match facts.head_delivery_id {
                Some(head) => vec![Action::Retry { delivery_id: head }],
                None => vec![Action::Retry { delivery_id }, Action::Skip { delivery_id }],
            },
            WaitKind::EndpointRemoved | WaitKind::OpenTransaction | WaitKind::InFlight => Vec::new(),
        }
    }
}

fn describe_blocker(blocker: &Blocker, now: Timestamp) -> String {
    let details = [
        blocker.pid.map(|pid| format!("PostgreSQL process {pid}")),
        blocker.gid.as_ref().map(|gid| format!("prepared as {gid}")),
        blocker.application_name.as_ref().map(|name| format!("application {name}")),
        blocker.role.as_ref().map(|role| format!("role {role}")),
        blocker.state.clone(),
        blocker.since.map(|since| format!("started {}", when(since, now))),
    ];
    format!(
        "An open transaction has locked its lane: {}{}. Delivery continues when it ends. \
         outbox_enqueue holds this lock until the commit; outbox_publish does not take it.",
        if blocker.is_certain { "" } else { "probably " },
        details.into_iter().flatten().collect::<Vec<_>>().join(", "),
    )
}
