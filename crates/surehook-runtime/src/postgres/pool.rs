//! The life cycle of pooled connections: creation, configuration, reuse, and the tasks that perform their I/O.

use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use deadpool::managed::{self, HookError, Metrics, PoolError, RecycleError, RecycleResult, TimeoutType};
use deadpool_postgres::ClientWrapper;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::refusals::LastRefusal;
use super::connection::{ConnectError, Connector};
use super::deadline::{Deadlines, Traffic};
use super::error::{DatabaseError, SessionError};
use super::error_code::TOO_MANY_CONNECTIONS;
use super::pooler::Pooler;
use super::schema::Schema;
use super::session_settings;
use crate::statement;

/// How long [`Connections::close`] waits for sessions to end by themselves.
const CLOSE_WITHIN: Duration = Duration::from_secs(2);

/// A timeout noticed later than this means that our own process was suspended, and says nothing about the server.
const TIMER_LAG_MAX: Duration = Duration::from_secs(1);

/// How long session settings are kept before they are derived from the server's configuration again.
const CONFIGURE_EVERY: Duration = Duration::from_secs(30);

/// A pooler in session mode accepts a login even if it has no free server connection, and queues the first statement.
/// A connection that waits this long counts as refused.
const QUEUED_MAX: Duration = Duration::from_secs(2);
const QUEUED: &str = "in time: the login succeeded, but no statement runs; behind a pooler in session mode, raise its pool size (default_pool_size in PgBouncer)";

statement!(
    /// An empty query, which only shows that the server responds.
    pub(super) PING = ""
);

pub(super) type Pool = managed::Pool<Manager>;
pub(super) type Object = managed::Object<Manager>;

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client: ClientWrapper,
    pub(super) traffic: Arc<Traffic>,
    /// Cancelled when any connection that was open at the same time loses a call or finds its server read-only.
    suspect: CancellationToken,
    configured_at: Option<Instant>,
}

/// A connection in use. When dropped it returns to the pool, or closes if that frees large buffers or its server
/// is read-only.
#[derive(Debug)]
pub(super) struct Checkout(Option<Object>);

impl From<Object> for Checkout {
    fn from(object: Object) -> Self {
        Self(Some(object))
    }
}

impl Deref for Checkout {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.0.as_ref().expect("only drop takes the connection")
    }
}

impl DerefMut for Checkout {
    fn deref_mut(&mut self) -> &mut Connection {
        self.0.as_mut().expect("only drop takes the connection")
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        // After a failover, the other connections lead to the former primary too, including the one that listens.
        if self.traffic.was_read_only.load(Ordering::Relaxed) {
            self.suspect.cancel();
        }
        if let Some(object) = self.0.take_if(|object| object.traffic.was_large.load(Ordering::Relaxed)) {
            drop(Object::take(object));
        }
    }
}

#[derive(Debug)]
pub(super) struct Manager {
    pub(super) connections: Connections,
    /// A connection is closed after this long without traffic.
    pub(super) idle_max: Option<Duration>,
}

impl managed::Manager for Manager {
    type Type = Connection;
    type Error = ConnectError;

    async fn create(&self) -> Result<Connection, ConnectError> {
        let traffic = Traffic::new();
        let suspect = self.connections.current_suspect();
        let client = self.connections.open("", self.idle_max, Some(Arc::clone(&traffic)), |_| ()).await?;
        // The wrapper aborts its task when dropped. It gets an empty one, so that the connection can close cleanly.
        let task = self.connections.tasks.spawn(std::future::ready(()));
        Ok(Connection { client: ClientWrapper::new(client, task), traffic, suspect, configured_at: None })
    }

    async fn recycle(&self, connection: &mut Connection, metrics: &Metrics) -> RecycleResult<ConnectError> {
        let is_idle = self.idle_max.is_some_and(|max| metrics.last_used() >= max / 2);
        if connection.client.is_closed() || connection.suspect.is_cancelled() || is_idle {
            return Err(RecycleError::message("closed, suspect, or about to be closed as idle"));
        }
        Ok(())
    }
}

/// Applies the session settings if they are due. A connection on which that fails leaves the pool.
#[expect(clippy::disallowed_methods, reason = "the caller needs the driver's error")]
pub(super) async fn configure(
    mut object: Object,
    schema: Option<&Schema>,
    timeout: Duration,
) -> Result<Object, DatabaseError> {
    if object.configured_at.is_some_and(|at| at.elapsed() < CONFIGURE_EVERY) {
        return Ok(object);
    }
    let settings = session_settings::configure_session(schema);
    let call = object.traffic.call();
    let result = tokio::time::timeout(timeout, object.client.batch_execute(settings.text())).await;
    drop(call);
    let error = match result {
        Ok(Ok(())) => {
            object.configured_at = Some(Instant::now());
            return Ok(object);
        }
        Ok(Err(error)) => SessionError::Rejected(error),
        Err(_) => SessionError::Timeout,
    };
    drop(Object::take(object));
    Err(DatabaseError::Session(error))
}

/// Converts the pool's error, whose own messages speak of objects and hooks.
pub(super) fn error(error: PoolError<ConnectError>) -> DatabaseError {
    DatabaseError::Session(match error {
        PoolError::Backend(error) | PoolError::PostCreateHook(HookError::Backend(error)) => match error {
            ConnectError::Rejected(error) => SessionError::Rejected(error),
            ConnectError::Failed(reason, code) => SessionError::Unreachable { reason, code },
        },
        PoolError::PostCreateHook(HookError::Message(reason)) => {
            SessionError::Unreachable { reason: reason.into(), code: None }
        }
        PoolError::Timeout(TimeoutType::Wait) => SessionError::PoolExhausted,
        PoolError::Timeout(_) => SessionError::Timeout,
        // Every pool has a runtime, or it would not have been built.
        PoolError::Closed | PoolError::NoRuntimeSpecified => SessionError::Closed,
    })
}

/// The I/O tasks of connections. The pool would abort them without notifying PostgreSQL. Tracked here, they close
/// cleanly and can be awaited.
#[derive(Clone, Debug)]
pub(super) struct Connections {
    pub(super) connector: Arc<Connector>,
    pooler: Pooler,
    tasks: TaskTracker,
    abort: CancellationToken,
    deadlines: Arc<Deadlines>,
    /// Cancelled when a server fails, so that the other connections to that server need not find out too.
    suspect: Arc<Mutex<CancellationToken>>,
    /// When the dedicated connections last had to make room for the pools.
    pub(super) dedicated_refusal: LastRefusal,
    dedicated_must_close: Arc<Notify>,
}

impl Connections {
    pub(super) fn new(connector: Connector, pooler: Pooler) -> Self {
        Self {
            connector: Arc::new(connector),
            pooler,
            tasks: TaskTracker::new(),
            abort: CancellationToken::new(),
            deadlines: Arc::default(),
            suspect: Arc::default(),
            dedicated_refusal: LastRefusal::default(),
            dedicated_must_close: Arc::default(),
        }
    }

    /// Whether the server has recently refused a connection as too many.
    pub(super) fn is_short(&self) -> bool {
        self.connector.settings().last_refusal.is_recent()
    }

    /// Closes the connections outside the pools. Their users poll instead.
    pub(super) fn close_dedicated(&self) {
        self.dedicated_refusal.record();
        self.dedicated_must_close.notify_waiters();
    }

    fn record_refusal(&self, error: &ConnectError) {
        if !matches!(error, ConnectError::Rejected(error) if error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS)) {
            return;
        }
        if !self.is_short() {
            tracing::warn!(
                "PostgreSQL allows no further connection; sharing the open ones. Raise max_connections or the CONNECTION LIMIT, or lower database.connections_max"
            );
        }
        self.connector.settings().last_refusal.record();
    }

    /// The token of the connections that are opened now.
    fn current_suspect(&self) -> CancellationToken {
        let mut suspect = self.suspect.lock();
        if suspect.is_cancelled() {
            *suspect = CancellationToken::new();
        }
        suspect.clone()
    }

    /// Waits for all connections to end, and aborts those that take too long.
    pub(super) async fn close(&self) {
        self.tasks.close();
        if tokio::time::timeout(CLOSE_WITHIN, self.tasks.wait()).await.is_err() {
            self.abort.cancel();
            self.tasks.wait().await;
        }
    }

    /// Opens a connection and drives its I/O until it closes or has no traffic for `idle_max`. With `traffic`, it also
    /// closes when its call is lost, and without, when any call is. `on_message` receives asynchronous messages.
    pub(super) async fn open(
        &self,
        purpose: &str,
        idle_max: Option<Duration>,
        traffic: Option<Arc<Traffic>>,
        mut on_message: impl FnMut(AsyncMessage) + Send + 'static,
    ) -> Result<Client, ConnectError> {
        // Boxed, because this large future would otherwise be part of every future that takes a session.
        let connected = self.connector.connect(purpose).boxed().await;
        let (client, mut messages) = connected.inspect_err(|error| self.record_refusal(error))?;
        let mut idle_timer = idle_max.map(|max| (Box::pin(tokio::time::sleep(max)), max));
        let abort = self.abort.child_token();
        self.watch(traffic.clone(), abort.clone());
        // Dropping the client does not close a connection whose statement is queued.
        let abort_unless_served = abort.clone().drop_guard();
        let driver = async move {
            loop {
                let next = std::future::poll_fn(|context| {
                    if idle_timer
                        .as_mut()
                        .is_some_and(|(idle_timer, max)| has_expired(idle_timer.as_mut(), *max, context))
                    {
                        tracing::debug!("closing an idle or unresponsive PostgreSQL connection");
                        return Poll::Ready(None);
                    }
                    traffic.iter().for_each(|traffic| traffic.record_io());
                    messages.poll_next_unpin(context)
                });
                match next.await {
                    Some(Ok(message)) => on_message(message),
                    Some(Err(error)) => {
                        tracing::debug!(%error, "PostgreSQL connection failed");
                        return;
                    }
                    None => return,
                }
            }
        };
        self.tasks.spawn(async move {
            tokio::select! {
                () = driver => abort.cancel(),
                () = abort.cancelled() => {}
            }
        });
        self.wait_until_served(&client).await?;
        abort_unless_served.disarm();
        Ok(client)
    }

    /// Fails if a new connection gets no server process. Any other failure is left to its first real statement.
    #[expect(clippy::disallowed_methods, reason = "the statement is declared, and there is no session yet")]
    async fn wait_until_served(&self, client: &Client) -> Result<(), ConnectError> {
        if self.pooler == Pooler::Transaction
            || tokio::time::timeout(QUEUED_MAX, client.batch_execute(PING.text())).await.is_ok()
        {
            return Ok(());
        }
        if !self.is_short() {
            tracing::warn!(
                "a new PostgreSQL connection gets no response; sharing the open ones. Behind a pooler in session mode, raise its pool size (default_pool_size in PgBouncer), or lower database.connections_max"
            );
        }
        self.connector.settings().last_refusal.record();
        Err(ConnectError::Failed(QUEUED.into(), Some(TOO_MANY_CONNECTIONS)))
    }

    /// Cancels `closed` when the connection is lost. This is a task of its own, because every wakeup of the connection's
    /// task counts as traffic.
    fn watch(&self, traffic: Option<Arc<Traffic>>, closed: CancellationToken) {
        let Self { connector, deadlines, dedicated_must_close, .. } = self.clone();
        let own = self.current_suspect();
        let lost = async move {
            let Some(traffic) = traffic else {
                own.run_until_cancelled(dedicated_must_close.notified()).await;
                return;
            };
            deadlines.until_lost(&connector, &traffic).await;
            if !own.is_cancelled() {
                tracing::warn!("PostgreSQL does not respond on an open connection; reconnecting");
                own.cancel();
            }
        };
        self.tasks.spawn(async move {
            closed.run_until_cancelled(lost).await;
            closed.cancel();
        });
    }
}

/// Whether the timeout expired. Otherwise traffic caused this wakeup, and the timer restarts.
fn has_expired(mut idle_timer: Pin<&mut Sleep>, max: Duration, context: &mut Context<'_>) -> bool {
    if idle_timer.is_elapsed() && idle_timer.deadline().elapsed() < TIMER_LAG_MAX {
        return true;
    }
    idle_timer.as_mut().reset(Instant::now() + max);
    idle_timer.poll(context).is_ready()
}
