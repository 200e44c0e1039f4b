//! The life cycle of pooled connections: creation, configuration, reuse, and the tasks that perform their I/O.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use deadpool::managed::{self, HookError, Metrics, PoolError, RecycleError, RecycleResult, TimeoutType};
use deadpool_postgres::ClientWrapper;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, Sleep};
use tokio_postgres::{AsyncMessage, Client};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{ConnectError, Connector};
use super::schema::{Schema, set_search_path};
use super::{DatabaseError, guarantees};

/// How long [`Connections::close`] waits for sessions to end by themselves.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// Who notices later than this that the time is over was himself away, and cannot tell.
const NOTICES_WITHIN: Duration = Duration::from_secs(1);

/// How long session settings are kept before they are derived from the server's configuration again.
const CONFIGURE_EVERY: Duration = Duration::from_secs(30);

pub(super) type Pool = managed::Pool<Manager>;
pub(super) type Object = managed::Object<Manager>;

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client: ClientWrapper,
    configured_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Manager {
    pub(super) connections: Connections,
    /// A connection is closed after this long without traffic.
    pub(super) silent_max: Option<Duration>,
}

impl managed::Manager for Manager {
    type Type = Connection;
    type Error = ConnectError;

    async fn create(&self) -> Result<Connection, ConnectError> {
        let client = self.connections.open("", self.silent_max, |_| ()).await?;
        // The wrapper aborts its task when dropped. It gets an empty one, so that the connection can close cleanly.
        let task = self.connections.tasks.spawn(std::future::ready(()));
        Ok(Connection { client: ClientWrapper::new(client, task), configured_at: None })
    }

    async fn recycle(&self, connection: &mut Connection, metrics: &Metrics) -> RecycleResult<ConnectError> {
        if connection.client.is_closed() || self.silent_max.is_some_and(|max| metrics.last_used() >= max / 2) {
            return Err(RecycleError::message("closed, or about to be closed as idle"));
        }
        Ok(())
    }
}

/// Applies the session settings if they are due. A connection on which that fails leaves the pool.
pub(super) async fn configure(
    mut object: Object,
    schema: Option<&Schema>,
    timeout: Duration,
) -> Result<Object, DatabaseError> {
    if object.configured_at.is_some_and(|at| at.elapsed() < CONFIGURE_EVERY) {
        return Ok(object);
    }
    let settings = set_search_path("SESSION", schema) + guarantees::FOR_SESSION;
    let error = match tokio::time::timeout(timeout, object.client.batch_execute(&settings)).await {
        Ok(Ok(())) => {
            object.configured_at = Some(Instant::now());
            return Ok(object);
        }
        Ok(Err(error)) => PoolError::Backend(error),
        Err(_) => PoolError::Timeout(TimeoutType::Recycle),
    };
    drop(Object::take(object));
    Err(DatabaseError::Session(error))
}

/// Converts to the public error type, in which only a hook error can carry a message of our own.
pub(super) fn error(error: PoolError<ConnectError>) -> DatabaseError {
    DatabaseError::Session(match error {
        PoolError::Backend(error) | PoolError::PostCreateHook(HookError::Backend(error)) => match error {
            ConnectError::Rejected(error) => PoolError::Backend(error),
            ConnectError::Failed(reason) => PoolError::PostCreateHook(HookError::message(reason)),
        },
        PoolError::PostCreateHook(HookError::Message(reason)) => PoolError::PostCreateHook(HookError::Message(reason)),
        PoolError::Timeout(kind) => PoolError::Timeout(kind),
        PoolError::Closed => PoolError::Closed,
        PoolError::NoRuntimeSpecified => PoolError::NoRuntimeSpecified,
    })
}

/// The tasks that move the bytes of sessions. The pool would abort them with their session, and PostgreSQL would find out by
/// itself that nobody is there; left alone they sign off, and can be waited for.
#[derive(Clone, Debug)]
pub(super) struct Connections {
    pub(super) connector: Arc<Connector>,
    tasks: TaskTracker,
    cut: CancellationToken,
}

impl Connections {
    pub(super) fn new(connector: Connector) -> Self {
        Self { connector: Arc::new(connector), tasks: TaskTracker::new(), cut: CancellationToken::new() }
    }

    /// Waits for all connections to end, and aborts those that take too long.
    pub(super) async fn close(&self) {
        self.tasks.close();
        if tokio::time::timeout(CLOSE_WITHIN, self.tasks.wait()).await.is_err() {
            self.cut.cancel();
            self.tasks.wait().await;
        }
    }

    /// Opens a connection and moves its bytes until it ends, or, if that is limited, until none has moved for `silent_max`. What
    /// the server says unasked goes to `hear`.
    pub(super) async fn open(
        &self,
        purpose: &str,
        silent_max: Option<Duration>,
        mut hear: impl FnMut(AsyncMessage) + Send + 'static,
    ) -> Result<Client, ConnectError> {
        // Boxed, because this large future would otherwise be part of every future that takes a session.
        let (client, mut messages) = self.connector.connect(purpose).boxed().await?;
        let mut silence = silent_max.map(|max| (Box::pin(tokio::time::sleep(max)), max));
        let attending = async move {
            loop {
                let next = std::future::poll_fn(|context| {
                    if silence.as_mut().is_some_and(|(silence, max)| is_over(silence.as_mut(), *max, context)) {
                        tracing::debug!("nothing came over a session with PostgreSQL for long; it is given up");
                        return Poll::Ready(None);
                    }
                    messages.poll_next_unpin(context)
                });
                match next.await {
                    Some(Ok(message)) => hear(message),
                    Some(Err(error)) => {
                        tracing::debug!(%error, "a session with PostgreSQL broke");
                        return;
                    }
                    None => return,
                }
            }
        };
        let cut = self.cut.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = attending => {}
                () = cut.cancelled() => {}
            }
        });
        Ok(client)
    }
}

/// Whether the time has run out; if it has not, a statement or a byte has woken us, and it begins anew.
fn is_over(mut silence: Pin<&mut Sleep>, max: Duration, context: &mut Context<'_>) -> bool {
    if silence.is_elapsed() && silence.deadline().elapsed() < NOTICES_WITHIN {
        return true;
    }
    silence.as_mut().reset(Instant::now() + max);
    silence.poll(context).is_ready()
}
