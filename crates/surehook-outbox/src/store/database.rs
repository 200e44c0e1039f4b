//! A pool of sessions with one PostgreSQL database. May open connections; holds no SQL of its own but the start-up checks.

use std::sync::Arc;
use std::time::Duration;

use deadpool::managed::{Hook, PoolError, QueueMode, TimeoutType, Timeouts};
use tokio::sync::OnceCell;
use tokio_postgres::{AsyncMessage, Client};

use super::connection::{ConnectionSettings, Connector};
pub use super::error::DatabaseError;
use super::plans;
use super::pool::{self, Connections, Manager, Pool};
use super::pooler::{ParameterTypes, Pooler};
use super::schema::set_search_path;
use super::session::Session;

/// How long a statement of a worker may go without an answer. Somebody in between (a pooler, a balancer) may keep up his half of a
/// connection whose other half is gone.
const ANSWERS_WITHIN: Duration = Duration::from_secs(30);

/// As many as a worker has loops that talk to the database.
const WORKER_SESSIONS: usize = 5;

/// How many sessions a process may have with a database.
#[derive(Clone, Copy, Debug)]
pub struct Sessions {
    of_all: usize,
    of_worker: usize,
    answers_within: Duration,
}

impl Sessions {
    /// So many in all for a process that runs a worker: up to five of them are the worker's, but no more than half.
    pub fn with_worker(sessions_max: usize) -> Self {
        let of_worker = WORKER_SESSIONS.min(sessions_max / 2).max(1);
        Self { of_all: sessions_max.saturating_sub(of_worker).max(1), of_worker, answers_within: ANSWERS_WITHIN }
    }

    /// A worker gives up a session over which nothing has come for so long, instead of 30 s. Its heartbeat is twice a second, and
    /// who listens for news asks when it is quiet.
    pub fn answering_within(self, answers_within: Duration) -> Self {
        Self { answers_within, ..self }
    }
}

/// So many, and up to five more if a worker is started on them.
impl From<usize> for Sessions {
    fn from(sessions_max: usize) -> Self {
        Self { of_all: sessions_max, of_worker: WORKER_SESSIONS, answers_within: ANSWERS_WITHIN }
    }
}

/// A pool of sessions with one database. Cloning shares the pool.
#[derive(Clone, Debug)]
pub struct Database {
    pool: Pool,
    /// Sessions of workers, which plan otherwise and are not waited for without end.
    workers: Pool,
    connections: Connections,
    /// How long one may be silent that is expected to speak.
    answers_within: Duration,
    /// Set behind a pooler in transaction mode.
    types: Option<ParameterTypes>,
    /// Set once it was seen that nothing unknown stands in between.
    sessions_last: Arc<OnceCell<()>>,
}

impl Database {
    /// Makes the pool; connects lazily. `sessions_max` bounds its connections; [`Sessions::with_worker`] counts those of a worker
    /// among them, and a plain number leaves them beside.
    ///
    /// `url` is a libpq URL or keyword/value string. As in libpq, only `sslmode=verify-full` checks both the certificate
    /// and the host name. To use `PG*` variables and `~/.pgpass` too, call [`Database::connect_with`].
    pub fn connect(
        url: &str,
        application_name: &str,
        sessions_max: impl Into<Sessions>,
    ) -> Result<Self, DatabaseError> {
        Self::connect_through(Pooler::None, url, application_name, sessions_max)
    }

    /// The same through a pooler. Behind one in transaction mode nothing is prepared, and nothing else needs a session
    /// that lasts.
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
    pub fn connect_with(
        pooler: Pooler,
        settings: ConnectionSettings,
        application_name: &str,
        sessions_max: impl Into<Sessions>,
    ) -> Result<Self, DatabaseError> {
        let Sessions { of_all, of_worker, answers_within } = sessions_max.into();
        let types = (pooler == Pooler::Transaction).then(|| ParameterTypes::new(settings.schema()));
        let connections = Connections::new(Connector::new(settings, application_name));
        let builder = |size, silent_max| {
            Pool::builder(Manager { connections: connections.clone(), silent_max })
                .max_size(size)
                .runtime(deadpool::Runtime::Tokio1)
                .wait_timeout(Some(Duration::from_secs(10)))
        };
        let pool = builder(of_all, None).build()?;
        // The one used last is taken first: its plans are made, and what it reads is near its processor.
        let mut workers = builder(of_worker, Some(answers_within)).queue_mode(QueueMode::Lifo);
        // What is set behind a pooler would stay in its sessions; and statements without a name are planned each time.
        if pooler == Pooler::None {
            workers = workers.post_create(Hook::async_fn(plans::begin)).post_recycle(Hook::async_fn(plans::renew));
        }
        Ok(Self { pool, workers: workers.build()?, connections, answers_within, types, sessions_last: Arc::default() })
    }

    /// The settings that it connects with.
    pub fn settings(&self) -> &ConnectionSettings {
        self.connections.connector.settings()
    }

    /// Whether any connection so far went to a server that offers TLS without verifying the server's certificate.
    pub fn skipped_certificate_verification(&self) -> bool {
        self.connections.connector.skipped_verification()
    }

    /// Whether something stands between this program and PostgreSQL, as was said when the pool was made.
    pub fn pooler(&self) -> Pooler {
        if self.types.is_some() { Pooler::Transaction } else { Pooler::None }
    }

    /// Refuses a pooler in transaction mode of which nobody said anything: behind it a statement that one session prepared
    /// may be taken for that of another. Ok: none was seen, or it is known. Looks once for each pool, and needs two sessions
    /// for that; where the pool has no second one to spare it does not look.
    pub async fn refuse_unknown_pooler(&self) -> Result<(), DatabaseError> {
        if self.types.is_some() || self.pool.status().max_size < 2 {
            return Ok(());
        }
        // Several at once would wait for each other's second session.
        self.sessions_last.get_or_try_init(|| self.see_that_sessions_last()).await?;
        Ok(())
    }

    /// While a session is open, its server process is nobody else's, and it has no other.
    async fn see_that_sessions_last(&self) -> Result<(), DatabaseError> {
        // Without session settings, which an undeclared pooler would pass on to its other clients.
        let one = Session::new(self.pool.get().await.map_err(pool::error)?, None);
        let soon = Timeouts { wait: Some(Duration::from_secs(1)), ..self.pool.timeouts() };
        let mut two = match self.pool.timeout_get(&soon).await {
            Ok(object) => Session::new(object, None),
            Err(PoolError::Timeout(TimeoutType::Wait)) => return Ok(()),
            Err(error) => return Err(pool::error(error)),
        };
        let before = one.server_process().await?;
        let transaction = two.transaction().await?;
        let is_shared = transaction.server_process().await? == before;
        // Where the pooler has one process only, `one` would wait for it until the transaction ends.
        let is_another = !is_shared && one.server_process().await? != before;
        transaction.rollback().await?;
        if is_shared || is_another { Err(DatabaseError::UnknownPooler) } else { Ok(()) }
    }

    /// Takes a session; waits at most 10 s for a free one. Err: nothing was changed, may be repeated.
    pub async fn session(&self) -> Result<Session, DatabaseError> {
        self.take(&self.pool).await
    }

    /// The same for the statements of a worker, in a session that plans for them.
    pub(crate) async fn worker_session(&self) -> Result<Session, DatabaseError> {
        self.take(&self.workers).await
    }

    async fn take(&self, from: &Pool) -> Result<Session, DatabaseError> {
        let mut object = from.get().await.map_err(pool::error)?;
        if self.types.is_none() {
            object = pool::configure(object, self.settings().schema(), self.answers_within).await?;
        }
        Ok(Session::new(object, self.types.clone()))
    }

    /// How long a connection may be silent that is expected to speak.
    pub(super) fn answers_within(&self) -> Duration {
        self.answers_within
    }

    /// Opens a connection beside the pool, for what needs a session that lasts; `purpose` stands behind the application's name.
    /// What the server says unasked goes to `hear`, which is dropped when the connection ends. It ends when the client is dropped,
    /// and when nothing was asked or said over it for [`Database::answers_within`].
    pub(super) async fn connect_alone(
        &self,
        purpose: &str,
        hear: impl FnMut(AsyncMessage) + Send + 'static,
    ) -> Result<Client, DatabaseError> {
        let opened = self.connections.open(purpose, Some(self.answers_within), hear).await;
        let client = opened.map_err(|error| pool::error(PoolError::Backend(error)))?;
        if let (Some(schema), Pooler::None) = (self.settings().schema(), self.pooler()) {
            client.batch_execute(&set_search_path("SESSION", Some(schema))).await?;
        }
        Ok(client)
    }

    /// The major version of the server: 15, 16, … A read.
    pub async fn major_version(&self) -> Result<u32, DatabaseError> {
        let number: i32 =
            self.session().await?.query_one("SELECT current_setting('server_version_num')::integer", &[]).await?.get(0);
        Ok(u32::try_from(number / 10_000).unwrap_or_default())
    }

    /// Refuses new sessions, ends the idle ones, and those in use as they are given back. On return every session has
    /// signed off, or, after two seconds, was cut. May be called again.
    pub async fn close(&self) {
        self.pool.close();
        self.workers.close();
        self.connections.close().await;
    }
}
