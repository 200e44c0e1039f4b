//! In-process subscribers: handlers that receive events with the same ordering, retries, dead letters and takeover as
//! HTTP endpoints.
//!
//! A subscriber is an endpoint with the URL `subscriber:NAME`. A worker claims its lanes only if it has a handler of
//! that name. A loopback webhook would need a port and a secret, and a channel in memory would lose events in a crash.

use std::collections::HashMap;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use surehook_runtime::error::error_chain;
use uuid::Uuid;

use crate::http::Sent;
use crate::model::delivery::Delivery;
use crate::model::endpoint_url::subscriber_name;
use crate::model::retry::{AttemptResponse, Head};

/// A handler's failure counts as a rejection, not as an outage.
const FAILED: AttemptResponse = AttemptResponse::Status(500, None);

/// A handler's error. Its message is stored with the attempt.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// An event as passed to a handler.
#[derive(Clone, Debug)]
pub struct Message {
    /// Stays the same across retries and replays. Use it to detect duplicates.
    pub delivery_id: Uuid,
    /// The event.
    pub event_id: Uuid,
    /// Its type.
    pub event_type: String,
    /// The id of the event's aggregate.
    pub aggregate_id: String,
    /// The aggregate's name.
    pub aggregate_name: String,
    /// The exact bytes that were enqueued.
    pub payload: Bytes,
    /// The number of earlier attempts.
    pub tried: u32,
    /// An earlier attempt may have succeeded without being recorded.
    pub may_be_repeat: bool,
}

/// An event handler. An error, a panic or a timeout causes a retry, and eventually a dead letter. An event can be
/// repeated after `Ok` if the process dies before recording the result.
pub trait Subscriber: Send + Sync + 'static {
    /// Handles one event. Events of one aggregate arrive in sequence, and different aggregates run concurrently.
    fn handle(&self, message: Message) -> HandlerFuture;
}

/// The future that a handler returns.
pub type HandlerFuture = Pin<Box<dyn Future<Output = Result<(), HandlerError>> + Send>>;

impl<Function, Running> Subscriber for Function
where
    Function: Fn(Message) -> Running + Send + Sync + 'static,
    Running: Future<Output = Result<(), HandlerError>> + Send + 'static,
{
    fn handle(&self, message: Message) -> HandlerFuture {
        Box::pin(self(message))
    }
}

/// The handlers of a worker, by the names of their endpoints. Cloning shares them.
#[derive(Clone, Default)]
pub struct Subscribers {
    by_name: HashMap<String, Arc<dyn Subscriber>>,
}

impl fmt::Debug for Subscribers {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.by_name.keys()).finish()
    }
}

impl Subscribers {
    /// Adds a handler. Create its endpoint with [`subscribe`](crate::store::endpoints::subscribe).
    #[must_use]
    pub fn with(mut self, name: &str, subscriber: impl Subscriber) -> Self {
        self.by_name.insert(name.to_owned(), Arc::new(subscriber));
        self
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.by_name.keys()
    }

    /// Whether this process can deliver to `url`, which requires HTTP or a registered handler.
    pub(crate) fn can_reach(&self, url: &str) -> bool {
        subscriber_name(url).is_none_or(|name| self.by_name.contains_key(name))
    }

    /// Calls a handler with a timeout.
    pub(crate) async fn call(
        &self,
        name: &str,
        delivery: &Delivery,
        payload: Bytes,
        head: &Head,
        timeout: Duration,
    ) -> Sent {
        let started = Instant::now();
        let ended = match self.by_name.get(name) {
            None => Err((AttemptResponse::Silence { sent: false }, format!("no subscriber {name} in this process"))),
            Some(subscriber) => {
                let message = Message {
                    delivery_id: delivery.delivery_id,
                    event_id: delivery.event_id,
                    event_type: delivery.event_type.clone(),
                    aggregate_id: delivery.aggregate_id.clone(),
                    aggregate_name: delivery.aggregate_name.clone(),
                    payload,
                    tried: head.attempts,
                    may_be_repeat: head.may_have_arrived,
                };

                // A handler may panic before its first await, too.
                let handling = AssertUnwindSafe(async { subscriber.handle(message).await }).catch_unwind();
                match tokio::time::timeout(timeout, handling).await {
                    Ok(Ok(Ok(()))) => Ok(()),
                    Ok(Ok(Err(error))) => Err((FAILED, format!("subscriber {name}: {}", error_chain(&*error)))),
                    Ok(Err(_)) => Err((FAILED, format!("subscriber {name} panicked"))),
                    Err(_) => Err((
                        AttemptResponse::Silence { sent: true },
                        format!("subscriber {name} took longer than {timeout:?}"),
                    )),
                }
            }
        };

        // The retry policy judges the result like a response.
        let (answer, error) = match ended {
            Ok(()) => (AttemptResponse::Status(200, None), None),
            Err((answer, error)) => (answer, Some(error)),
        };
        Sent { answer, status_code: None, error, response_body: None, started, duration: started.elapsed() }
    }
}
