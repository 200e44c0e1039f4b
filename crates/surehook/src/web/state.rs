//! The state that the API and the dashboard share, and the admission of their requests.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::api::Problem;
use crate::app::access::Channel;
use crate::app::{App, AppError};

/// A quarter of the listener's connections, so that waiting requests leave room for pushes.
const REQUESTS_MAX: usize = 256;
/// The most of those that may be uploads from clients that have not authenticated.
const ANONYMOUS_MAX: usize = 64;
/// How long a request may continue after shutdown has begun.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct WebState {
    /// Cancelled when the server begins to shut down.
    pub(crate) closing: CancellationToken,
    /// As configured; may be empty.
    pub(crate) public_url: String,
    system: App,
    requests: Arc<Semaphore>,
    anonymous: Arc<Semaphore>,
    tasks: TaskTracker,
}

impl WebState {
    /// The owner of `tasks` joins the requests that are in flight at shutdown.
    pub(crate) fn new(app: App, public_url: String, tasks: TaskTracker, closing: CancellationToken) -> Self {
        let requests = Arc::new(Semaphore::new(REQUESTS_MAX));
        let anonymous = Arc::new(Semaphore::new(ANONYMOUS_MAX));
        Self { closing, public_url, system: app.via(Channel::Server), requests, anonymous, tasks }
    }

    /// The server's own unrestricted access. Use it to authenticate a client, never on behalf of one.
    pub(crate) fn system(&self) -> &App {
        &self.system
    }

    /// A handler must hold this permit to read a body before authentication, because the client decides how long that takes.
    pub(super) fn admit_anonymous(&self) -> Result<OwnedSemaphorePermit, AppError> {
        Arc::clone(&self.anonymous).try_acquire_owned().map_err(|_| {
            AppError::unavailable("The server is handling too many anonymous requests.").hint("Try again in a moment.")
        })
    }
}

/// Limits concurrency, and runs each request in its own task. A disconnect would otherwise stop a change halfway, or
/// return a connection to the pool while its query is still running.
pub(super) async fn admit(State(state): State<WebState>, request: Request, next: Next) -> Result<Response, Problem> {
    let WebState { closing, requests, tasks, .. } = state;
    if closing.is_cancelled() {
        return Err(AppError::unavailable("The server is shutting down.").hint("Try again in a moment.").into());
    }
    let busy = |_| AppError::unavailable("The server is handling too many requests.").hint("Try again in a moment.");
    let permit = requests.try_acquire_owned().map_err(busy)?;
    let task = tasks.spawn(async move {
        let _permit = permit;
        let deadline = async {
            closing.cancelled().await;
            tokio::time::sleep(SHUTDOWN_GRACE).await;
        };
        tokio::select! {
            response = next.run(request) => Ok(response),
            () = deadline => Err(AppError::unavailable("The server shut down during the request.")
                .hint("Check whether it took effect before you repeat it.")
                .into()),
        }
    });
    task.await.unwrap_or_else(|error| {
        tracing::error!(%error, "a request handler panicked");
        Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "The request failed unexpectedly. See the server's log."))
    })
}
