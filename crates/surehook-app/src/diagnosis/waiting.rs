//! The view of what a pending delivery waits for.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::outcome::delivery::Obstacle;
use surehook_core::model::outcome::text;
use utoipa::ToSchema;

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
}
