//! The view of what a pending delivery waits for.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::outcome::delivery::{DeliveryFacts, Obstacle};
use surehook_core::model::outcome::text;
use utoipa::ToSchema;

use super::Action;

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
    pub(crate) fn new(obstacle: &Obstacle, now: Timestamp) -> Self {
        let kind = match obstacle {
            Obstacle::Paused { .. } => WaitKind::EndpointPaused,
            Obstacle::EndpointRemoved => WaitKind::EndpointRemoved,
            Obstacle::OpenTransaction(_) => WaitKind::OpenTransaction,
            Obstacle::DeadLetter => WaitKind::BlockedByDeadLetter,
            Obstacle::AwaitsCapture => WaitKind::AwaitingCapture,
            Obstacle::InFlight { .. } => WaitKind::InFlight,
            Obstacle::NoWorker => WaitKind::NoWorker,
            Obstacle::LeaseExpired { .. } => WaitKind::LeaseExpired,
            Obstacle::AbandonedRequest { .. } | Obstacle::BackingOff { .. } => WaitKind::BackingOff,
            Obstacle::SlowDatabase | Obstacle::Due { .. } => WaitKind::Due,
        };
        Self { kind, message: text::delivery::obstacle(obstacle, now) }
    }

    pub(crate) fn actions(&self, facts: &DeliveryFacts) -> Vec<Action> {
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
