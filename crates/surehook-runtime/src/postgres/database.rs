//! The connection pools of one PostgreSQL database, and the checks made at startup.

use std::sync::Arc;
use std::time::Duration;

use deadpool::managed::{Hook, PoolError, QueueMode, TimeoutType, Timeouts};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio_postgres::{AsyncMessage, Client};

use super::condition_poll::ConditionPoll;
use super::connection::{ConnectionSettings, Connector};
use super::connection_sharing::{Purpose, Queues, SharedPools, is_refusal};
use super::error::DatabaseError;
use super::metered::refused;
use super::pool::{self, Connections, Manager, Object, Pool};
use super::pooler::{ParameterTypes, Pooler};
use super::schema::use_schema;
use super::session::{DriverCall, Session};
use super::sql::RunStatement as _;
use super::worker_plans;
use crate::postgres::pause::PauseMemory;
use crate::{admission, statement};

/// How long a worker waits for a statement's response. A pooler or load balancer can keep a connection open after the
/// server behind it has failed.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for a free connection.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// One for each worker loop that uses the database.
const WORKER_SESSIONS: usize = 5;

/// A process with at least this many connections reserves one for claims.
const CLAIM_SESSION_FROM: usize = 12;

/// How long to wait for that connection. Planning a statement on another one takes longer.
const CLAIM_SESSION_WAIT: Duration = Duration::from_millis(10);

/// The connection limits of a process.
#[derive(Clone, Copy, Debug)]
pub struct Sessions {
    shared_max: usize,
    worker_max: usize,
    reserves_claims: bool,
    response_timeout: Duration,
}

impl Sessions {
    /// Allows `sessions_max` connections in total. Reserves up to six for the worker, but no more than half.
    pub fn with_worker(sessions_max: usize) -> Self {
        let worker_max = WORKER_SESSIONS.min(sessions_max / 2).max(1);
        Self {
            shared_max: sessions_max.saturating_sub(worker_max).max(1),
            worker_max,
            reserves_claims: sessions_max >= CLAIM_SESSION_FROM,
            response_timeout: RESPONSE_TIMEOUT,
        }
    }

    /// Sets how long a worker's connection may be without traffic before it is closed. The default is 30 s. Heartbeats
    /// run up to twice a second, and the LISTEN connection is pinged when idle.
    pub fn answering_within(self, response_timeout: Duration) -> Self {
        Self { response_timeout, ..self }
    }
}

/// Allows this many connections, plus up to five if a worker is started.
impl From<usize> for Sessions {
    fn from(sessions_max: usize) -> Self {
        Self {
            shared_max: sessions_max,
            worker_max: WORKER_SESSIONS,
            reserves_claims: false,
            response_timeout: RESPONSE_TIMEOUT,
        }
    }
}

/// A pool of connections to one database. Clones share the pool.
#[derive(Clone, Debug)]
pub struct Database {
    pool: Pool,
    /// Worker connections, which have their own planner settings and a response timeout.
    workers: Pool,
    /// One more worker connection, for claims. Their first plan on a connection takes tens of milliseconds.
    claims: Option<Pool>,
    connections: Connections,
    queues: Arc<Queues>,
    /// How long to wait for an expected response.
    response_timeout: Duration,
    /// Set behind a pooler in transaction mode.
    types: Option<ParameterTypes>,
    /// Set once the check for an undeclared transaction pooler has passed.
    pooler_checked: Arc<OnceCell<()>>,
    /// Limits the connections that this handle and its clones hold.
    quota: Option<Arc<Semaphore>>,
    condition_poll: Arc<ConditionPoll>,
    /// Set when a server or a supervised worker starts.
    pause_memory: Arc<Mutex<Option<PauseMemory>>>,
}

impl Database {
    /// Creates the pool, which connects lazily. `sessions_max` limits its connections: [`Sessions::with_worker`]
    /// includes the worker's in the limit, and a plain number does not.
    ///
    /// `url` is a libpq URL or keyword/value string. As in libpq, only `sslmode=verify-full` checks both the certificate
    /// and the host name. To use `PG*` variables and `~/.pgpass` too, call [`Database::connect_with`].
    #[doc(hidden)]
    pub fn connect(
        url: &str,
        application_name: &str,
        sessions_max: impl Into<Sessions>,
    ) -> Result<Self, DatabaseError> {
        Self::connect_through(Pooler::None, url, application_name, sessions_max)
    }

    /// Like [`Database::connect`], through a pooler. In transaction mode it uses no named prepared statements or other
    /// session state.
    #[doc(hidden)]
    pub fn connect_through(
        pooler: Pooler,
        url: &str,
        application_name: &str,
        sessions_max: impl Into<Sessions>,
    ) -> Result<Self, DatabaseError> {
        Self::connect_with(pooler, ConnectionSettings::parse(url)?, application_name, sessions_max)
    }

    /// Creates the pool from settings, such as those of [`ConnectionSettings::with_environment`]. Connects lazily.
    /// `application_name` applies unless the settings have one.
    #[doc(hidden)]
    pub fn connect_with(
        pooler: Pooler,
        settings: ConnectionSettings,
        application_name: &str,
        sessions_max: impl Into<Sessions>,
    ) -> Result<Self, DatabaseError> {
        let Sessions { shared_max, worker_max, reserves_claims, response_timeout } = sessions_max.into();
        let types = (pooler == Pooler::Transaction).then(|| ParameterTypes::new(settings.schema()));
        let connections = Connections::new(Connector::new(settings, application_name), pooler);
        let builder = |size, idle_max| {
            Pool::builder(Manager { connections: connections.clone(), idle_max })
                .max_size(size)
                .runtime(deadpool::Runtime::Tokio1)
                .wait_timeout(Some(WAIT_TIMEOUT))
                // The connection that was used last has its plans and caches ready.
                .queue_mode(QueueMode::Lifo)
        };
        let for_workers = |size| {
            let builder = builder(size, Some(response_timeout));
            // Behind a pooler, settings would leak to other clients, and unnamed statements are planned each time.
            if pooler == Pooler::None {
                builder
                    .post_create(Hook::async_fn(worker_plans::begin))
                    .post_recycle(Hook::async_fn(worker_plans::renew))
                    .build()
            } else {
                builder.build()
            }
        };
        let claims = (reserves_claims && pooler == Pooler::None).then(|| for_workers(1)).transpose()?;
        Ok(Self {
            pool: builder(shared_max - usize::from(claims.is_some()), None).build()?,
            workers: for_workers(worker_max)?,
            claims,
            connections,
            queues: Arc::default(),
            response_timeout,
            types,
            pooler_checked: Arc::default(),
            quota: None,
            condition_poll: Arc::default(),
            pause_memory: Arc::default(),
        })
    }

    /// A handle to the same pool that, together with its clones, holds at most `sessions_max` connections (at least one).
    /// Give it to work that must not starve the pool's other users. Waiting for the quota adds up to 10 s.
    #[must_use]
    pub fn with_quota(&self, sessions_max: usize) -> Self {
        Self { quota: Some(Arc::new(Semaphore::new(sessions_max.clamp(1, Semaphore::MAX_PERMITS)))), ..self.clone() }
    }

    /// A separate pool for the same database, which shares what this process remembers about its data.
    #[doc(hidden)]
    pub fn another(&self, application_name: &str, sessions_max: usize) -> Result<Self, DatabaseError> {
        let other = Self::connect_with(self.pooler(), self.settings().clone(), application_name, sessions_max)?;
        Ok(Self { pause_memory: Arc::clone(&self.pause_memory), ..other })
    }

    /// The settings that it connects with.
    #[doc(hidden)]
    pub fn settings(&self) -> &ConnectionSettings {
        self.connections.connector.settings()
    }

    /// Whether any connection so far went to a server that offers TLS without verifying the server's certificate.
    pub fn skipped_certificate_verification(&self) -> bool {
        self.connections.connector.skipped_verification()
    }

    /// The listed hosts with a public address that do not accept TLS, unless `sslmode` is set. Connects to each such
    /// address, within `connect_timeout`.
    #[doc(hidden)]
    pub async fn find_hosts_without_tls(&self) -> Vec<crate::HostWithoutTls> {
        Box::pin(self.connections.connector.find_hosts_without_tls()).await
    }

    /// The pooler mode that the pool was created with.
    pub fn pooler(&self) -> Pooler {
        if self.types.is_some() { Pooler::Transaction } else { Pooler::None }
    }

    /// Fails if it detects an undeclared transaction pooler, behind which prepared statements of different clients
    /// could be confused. Checks once per pool. The check needs two connections, and is skipped if a second is not
    /// available.
    pub async fn refuse_unknown_pooler(&self) -> Result<(), DatabaseError> {
        if self.types.is_some() || self.pool.status().max_size < 2 {
            return Ok(());
        }
        // Concurrent checks would wait for each other's second connection.
        self.pooler_checked.get_or_try_init(|| self.check_dedicated_backends()).await?;
        Ok(())
    }

    /// Makes [`Self::refuse_unknown_pooler`] succeed without opening its second connection.
    pub fn skip_pooler_check(&self) {
        // An error means that the check has already run.
        let _ = self.pooler_checked.set(());
    }

    /// Without a transaction pooler, each connection keeps one server process to itself.
    async fn check_dedicated_backends(&self) -> Result<(), DatabaseError> {
        // Without session settings, which an undeclared pooler would pass on to its other clients.
        let one = Session::new(self.shared_pools().take(Purpose::General, WAIT_TIMEOUT).await?, None);
        let soon = Timeouts { wait: Some(Duration::from_secs(1)), ..self.pool.timeouts() };
        let mut two = match self.pool.timeout_get(&soon).await {
            Ok(object) => Session::new(object, None),
            Err(PoolError::Timeout(TimeoutType::Wait)) => return Ok(()),
            Err(_) if self.connections.is_short() => return Ok(()),
            Err(error) => return Err(pool::error(error)),
        };
        let before = one.server_process().await?;
        let transaction = two.transaction().await?;
        let is_shared = transaction.server_process().await? == before;
        // If the pooler has only one server process, `one` would block until the transaction ends.
        let is_another = !is_shared && one.server_process().await? != before;
        transaction.rollback().await?;
        if is_shared || is_another { Err(DatabaseError::UnknownPooler) } else { Ok(()) }
    }

    /// Takes a connection from the pool, waiting up to 10 s. May be repeated after an error.
    pub async fn session(&self) -> Result<Session, DatabaseError> {
        self.take_within_quota().await
    }

    fn take_within_quota(&self) -> DriverCall<'_, Session> {
        Box::pin(async move {
            // A request that will be repeated ends here.
            admission::charge(0).await.map_err(refused)?;
            // Requests that wait for the large slot may hold the whole quota.
            let permit = match self.quota.as_ref().filter(|_| !admission::is_large()) {
                None => None,
                Some(quota) => match tokio::time::timeout(WAIT_TIMEOUT, Arc::clone(quota).acquire_owned()).await {
                    Ok(permit) => permit.ok(),
                    Err(_) => return Err(pool::error(PoolError::Timeout(TimeoutType::Wait))),
                },
            };
            Ok(self.take(Purpose::General).await?.holding(permit))
        })
    }

    /// Takes a connection that has the worker's planner settings, unless connections are short.
    pub async fn worker_session(&self) -> Result<Session, DatabaseError> {
        self.take(Purpose::Worker).await
    }

    /// Takes the connection for claims, or another worker connection if there is none or it stays in use.
    pub async fn claim_session(&self) -> Result<Session, DatabaseError> {
        let Some(claims) = self.claims.as_ref().filter(|_| !self.connections.is_short()) else {
            return self.worker_session().await;
        };
        match claims.timeout_get(&Timeouts { wait: Some(CLAIM_SESSION_WAIT), ..claims.timeouts() }).await {
            Err(PoolError::Timeout(TimeoutType::Wait)) => self.worker_session().await,
            taken => match taken.map_err(pool::error) {
                Err(error) if is_refusal(&error) => self.worker_session().await,
                taken => self.open_session(taken?).await,
            },
        }
    }

    /// Whether claims have a connection of their own.
    pub fn has_claim_connection(&self) -> bool {
        self.claims.is_some()
    }

    fn take(&self, purpose: Purpose) -> DriverCall<'_, Session> {
        Box::pin(async move { self.open_session(self.shared_pools().take(purpose, WAIT_TIMEOUT).await?).await })
    }

    fn shared_pools(&self) -> SharedPools<'_> {
        let Self { pool, workers, claims, connections, queues, .. } = self;
        SharedPools { general: pool, workers, claims: claims.as_ref(), connections, queues }
    }

    async fn open_session(&self, mut object: Object) -> Result<Session, DatabaseError> {
        if self.types.is_none() {
            object = pool::configure(object, self.settings().schema(), self.response_timeout).await?;
        }
        Ok(Session::new(object, self.types.clone()).with_keys(self.settings().master_keys().cloned()))
    }

    /// How long to wait for an expected response.
    pub fn response_timeout(&self) -> Duration {
        self.response_timeout
    }

    pub(crate) fn pause_memory(&self) -> &Mutex<Option<PauseMemory>> {
        &self.pause_memory
    }

    pub(super) fn condition_poll(&self) -> &ConditionPoll {
        &self.condition_poll
    }

    /// Opens a connection outside the pool, for work that needs session state. `purpose` is appended to the application
    /// name. `on_message` receives asynchronous messages and is dropped when the connection closes, which happens when
    /// the client is dropped or after [`Database::response_timeout`] without traffic.
    pub async fn connect_dedicated(
        &self,
        purpose: &str,
        on_message: impl FnMut(AsyncMessage) + Send + 'static,
    ) -> Result<Client, DatabaseError> {
        if self.connections.dedicated_refusal.is_recent() {
            return Err(DatabaseError::Unsuitable("the pools need all connections that PostgreSQL allows".into()));
        }
        let opened = self.connections.open(purpose, Some(self.response_timeout), None, on_message).await;
        let client = opened.map_err(|error| pool::error(PoolError::Backend(error)))?;
        if let (Some(schema), Pooler::None) = (self.settings().schema(), self.pooler()) {
            client.run_batch(&use_schema(schema)).await?;
        }
        Ok(client)
    }

    /// The server's major version, such as 15.
    pub async fn major_version(&self) -> Result<u32, DatabaseError> {
        statement!(READ_SERVER_VERSION = "SELECT current_setting('server_version_num')::integer");
        let number: i32 = self.session().await?.fetch_one(&READ_SERVER_VERSION, &[]).await?.get(0);
        Ok(u32::try_from(number / 10_000).unwrap_or_default())
    }

    /// Closes the pool: idle connections at once, and the others as they are returned. Aborts any that remain after two
    /// seconds. May be repeated.
    pub async fn close(&self) {
        self.pool.close();
        self.workers.close();
        self.claims.iter().for_each(Pool::close);
        self.connections.close().await;
    }
}
