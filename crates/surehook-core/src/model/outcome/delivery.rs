//! Decides what became of a webhook, and what a pending one waits for.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::model::endpoint::EndpointState;
use surehook_outbox::model::pause::PausedBy;
use surehook_outbox::model::purpose::{Duty, Purpose};
use surehook_outbox::model::wait_reason::WaitReason;
use surehook_outbox::store::operate::{Blocker, Delivery, DeliveryStatus};
use utoipa::ToSchema;
use uuid::Uuid;

use super::failure::Failure;

/// What became of an event's webhook.
#[derive(Clone, Debug)]
pub enum DeliveryOutcome {
    /// The endpoint has no delivery of the event.
    Absent(Absence),
    Pending(Box<Wait>),
    /// The receiver has accepted it.
    Delivered {
        at: Timestamp,
    },
    /// It is no longer retried automatically.
    Dead {
        attempts: i32,
        /// `None` if both its attempts and its dead letter have expired.
        failure: Option<Failure>,
        /// It keeps the later deliveries of its lane waiting, because of `--on-dead block`.
        blocks_lane: bool,
    },
    /// It was withheld or skipped.
    Ended(EndReason),
    /// Its endpoint was removed.
    Cancelled,
}

/// Why an endpoint has no delivery of an event. Each text comes from the rule that applies, and is only shown.
#[derive(Clone, Debug)]
pub enum Absence {
    /// Its settings exclude the event.
    Filtered(String),
    /// The delivery is yet to be created.
    Waiting(String),
    /// Its current settings include the event, but only a backfill would send it.
    Missed(String),
}

/// The position of a pending delivery. Only the first delivery of a lane, its head, is tried.
#[derive(Clone, Debug)]
pub struct Wait {
    pub obstacle: Obstacle,
    /// The number of deliveries ahead of it.
    pub ahead: i64,
    /// The head, if that is another delivery.
    pub head_id: Option<Uuid>,
    pub head_attempts: i32,
    /// The head's latest failure.
    pub failure: Option<Failure>,
}

/// What keeps a lane from advancing. If several apply, it is the first of these.
#[derive(Clone, Debug)]
pub enum Obstacle {
    /// `reason` is only shown.
    Paused {
        by: PausedBy,
        reason: Option<String>,
    },
    /// The delivery will be cancelled.
    EndpointRemoved,
    /// A transaction has locked the lane.
    OpenTransaction(Blocker),
    /// The head is a dead letter, and the endpoint blocks on those.
    DeadLetter,
    /// The database was restored, and the repository has not been captured since.
    AwaitsCapture,
    /// A worker could not confirm its right to send in time.
    SlowDatabase,
    /// A worker is sending the head. `node` is its host, and `until` the end of its lease.
    InFlight {
        worker: Uuid,
        node: Option<String>,
        until: Timestamp,
    },
    /// A deploy hook may still be running a request that has got no response, and gets no other until that times out.
    AbandonedRequest {
        until: Timestamp,
    },
    NoWorker,
    LeaseExpired {
        worker: Uuid,
        since: Timestamp,
    },
    BackingOff {
        until: Timestamp,
    },
    /// Only the endpoint's capacity.
    Due {
        since: Timestamp,
    },
}

/// A delivery, with the state of its lane and endpoint.
#[derive(Clone, Debug)]
pub struct DeliveryFacts {
    pub delivery: Delivery,
    /// The latest failure of a delivery that has not arrived. For a pending one, it is that of the lane's head.
    pub failure: Option<Failure>,

    pub purpose: Purpose,
    /// The endpoint's payload format.
    pub format: String,
    pub endpoint_state: EndpointState,
    pub endpoint_state_reason: Option<String>,
    pub paused_by: Option<PausedBy>,
    /// The number of rejected attempts after which a delivery becomes a dead letter.
    pub max_attempts: i32,

    pub lane: LaneState,
    /// The number of deliveries ahead of it in the lane.
    pub ahead: i64,
    /// The delivery at the head of the lane, if that is another one.
    pub head_delivery_id: Option<Uuid>,
    pub head_attempts: i32,
    /// The head's rejected attempts.
    pub head_strikes: i32,
    pub head_last_error: Option<String>,
    pub head_wait_reason: Option<WaitReason>,

    /// For a pending delivery, the open transaction that has locked its lane.
    pub blocker: Option<Blocker>,
    /// For a pending delivery, when the request times out that the deployment gate has admitted and not seen end.
    pub request_open_until: Option<Timestamp>,
    /// Whether a worker is running. It is read only for a pending delivery.
    pub has_worker: bool,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// The state of a lane. `owner` is a worker's id, and `node` its host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "lane", rename_all = "snake_case")]
pub enum LaneState {
    /// It has no work.
    Idle,
    /// A worker holds it.
    Leased { owner: Uuid, node: Option<String>, until: Timestamp },
    /// The worker did not release it in time. The next claim takes it over.
    LeaseExpired { owner: Uuid, since: Timestamp },
    /// Any worker may take it now.
    Due { since: Timestamp },
    /// Its first delivery waits for a retry.
    BackingOff { until: Timestamp },
    /// A dead letter blocks it until an operator acts.
    Blocked,
    /// The database was restored, and its repository has not been captured since.
    Parked,
}

impl DeliveryOutcome {
    pub fn decide(facts: &DeliveryFacts) -> Self {
        let delivery = &facts.delivery;
        match delivery.status {
            DeliveryStatus::Pending => Self::Pending(Box::new(Wait {
                obstacle: Obstacle::decide(facts),
                ahead: facts.ahead,
                head_id: facts.head_delivery_id,
                head_attempts: facts.head_attempts,
                failure: facts.failure.clone(),
            })),
            DeliveryStatus::Published => Self::Delivered { at: delivery.published_at.unwrap_or(facts.as_of) },
            DeliveryStatus::Failed => Self::Dead {
                attempts: delivery.attempts,
                failure: facts.failure.clone(),
                blocks_lane: facts.lane == LaneState::Blocked && delivery.is_head,
            },
            DeliveryStatus::Skipped => Self::Ended(delivery.end_reason.unwrap_or(EndReason::Operator)),
            DeliveryStatus::Cancelled => Self::Cancelled,
        }
    }

    /// Whether the endpoint's `send` has ended it, which is no failure.
    pub fn is_withheld(&self) -> bool {
        matches!(self, Self::Ended(reason) if reason.is_withheld())
    }

    /// Whether surehook has done its part, by delivering or withholding it, so that a build can follow.
    pub fn is_handed_over(&self) -> bool {
        matches!(self, Self::Delivered { .. }) || self.is_withheld()
    }
}

impl Absence {
    pub fn reason(&self) -> &str {
        let (Self::Filtered(reason) | Self::Waiting(reason) | Self::Missed(reason)) = self;
        reason
    }
}

impl Obstacle {
    fn decide(facts: &DeliveryFacts) -> Self {
        match facts.endpoint_state {
            EndpointState::Active => {}
            EndpointState::Paused => {
                let by = facts.paused_by.unwrap_or(PausedBy::Operator);
                return Self::Paused { by, reason: facts.endpoint_state_reason.clone() };
            }
            EndpointState::Removed => return Self::EndpointRemoved,
        }
        if let Some(blocker) = &facts.blocker {
            return Self::OpenTransaction(blocker.clone());
        }

        // An endpoint keeps its last request when it stops deploying, but no longer waits for it.
        let request_open_until = match facts.purpose.duty {
            Duty::Deploys(_) => facts.request_open_until,
            Duty::Sends | Duty::Rescues | Duty::OnlyAlerts | Duty::CarriesAlerts => None,
        };
        let is_postponed = facts.has_worker && facts.head_wait_reason == Some(WaitReason::SlowDatabase);
        match (facts.lane.clone(), request_open_until) {
            (LaneState::Blocked, _) => Self::DeadLetter,
            (LaneState::Parked, _) => Self::AwaitsCapture,
            _ if is_postponed => Self::SlowDatabase,
            (LaneState::Leased { owner, node, until }, _) => Self::InFlight { worker: owner, node, until },
            (_, Some(until)) => Self::AbandonedRequest { until },
            _ if !facts.has_worker => Self::NoWorker,
            (LaneState::LeaseExpired { owner, since }, None) => Self::LeaseExpired { worker: owner, since },
            (LaneState::BackingOff { until }, None) => Self::BackingOff { until },
            (LaneState::Due { since }, None) => Self::Due { since },
            // A lane that has a pending delivery is never idle.
            (LaneState::Idle, None) => Self::Due { since: facts.as_of },
        }
    }
}
