//! The interface through which a program decides about each request to an endpoint whose `send` is gated.

use std::time::Duration;

use futures_util::future::BoxFuture;
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use crate::model::wait_reason::WaitReason;

/// Decides about every attempt at a deploy hook, also for a retry, replay or redelivery.
///
/// A surehook server provides it. A worker without one leaves those deliveries to other workers.
pub trait Gate: Send + Sync {
    /// Called before the request. After an error, nothing is sent and the worker asks again later. It can be cancelled.
    fn admit<'a>(&'a self, database: &'a Database, request: &'a GatedRequest) -> GateFuture<'a, Passage>;
}

/// A request that a [`Gate`] has admitted.
pub trait Admitted: Send + Sync {
    /// Records the request, which follows at once. Returns false, and records nothing, if the admission is outdated.
    /// It is called at most once, and has four seconds.
    fn start(&mut self) -> GateFuture<'_, bool>;

    /// Records the end of the request, also if [`Self::start`] has failed. It is repeated until it succeeds, and the
    /// attempt is recorded only afterwards. It is not called for a request that was abandoned.
    fn end<'a>(&'a self, database: &'a Database, end: RequestEnd) -> GateFuture<'a, ()>;
}

/// How an admitted request has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEnd {
    /// The receiver has accepted it.
    Accepted,
    /// It has failed, and may have arrived.
    Failed,
    /// It was not made.
    NotStarted,
}

/// The future that a [`Gate`] returns.
pub type GateFuture<'a, T> = BoxFuture<'a, Result<T, DatabaseError>>;

/// An attempt that a worker is about to make.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GatedRequest {
    /// The receiver.
    pub endpoint_id: Uuid,
    /// The event.
    pub event_id: Uuid,
    /// The id under which it is sent.
    pub delivery_id: Uuid,
    /// The longest time that the request can take.
    pub timeout: Duration,
}

/// The answer of a [`Gate`].
pub enum Passage {
    /// The request is made.
    Send(Box<dyn Admitted>),
    /// The delivery stays pending for this reason, and the worker asks again in a few seconds.
    Wait(WaitReason),
    /// The delivery ends as withheld.
    Withhold,
}
