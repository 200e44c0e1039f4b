//! Connections and transactions that run SQL text, caching prepared statements where possible.
//!
//! Concurrent queries of one task on a [`Session`] or [`Transaction`] share a round trip, and run in the order in which
//! they are first polled. Use `join!(biased; ...)` and check the results in order: an error fails the later ones too.
//!
//! Every call into the driver is boxed. Its futures are large, and the compiler would otherwise check and generate them
//! again as part of each future that runs a statement, in every crate.
#![expect(clippy::disallowed_methods, reason = "all statements reach the driver here")]

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use deadpool_postgres::StatementCache;
use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Row, SimpleQueryMessage, Statement};

use super::deadline::Traffic;
use super::error::DatabaseError;
use super::master_keys::MasterKeys;
use super::metered::{self, MeteredQueries as _};
use super::pool::{Checkout, Object};
use super::pooler::ParameterTypes;
use super::session_settings::{self, Autocommit};
use crate::admission::{self, MemoryRefusal};
use crate::statement;

/// The values of a statement's parameters `$1`, `$2`, ….
pub type Params<'a> = &'a [&'a (dyn ToSql + Sync)];

/// A boxed call into the driver.
pub(super) type DriverCall<'a, T> = BoxFuture<'a, Result<T, DatabaseError>>;

/// A connection's statement cache is cleared at this size, which only dynamically generated SQL can reach.
const PREPARED_MAX: usize = 256;

/// A connection that has carried a larger row or payload is closed after its session.
pub const LARGE_MESSAGE_BYTES: usize = 3 * 1024 * 1024;

/// A pooled connection, returned to the pool when dropped. Each statement is atomic. If the connection fails, the
/// statement may have committed despite the error.
#[derive(Debug)]
pub struct Session {
    object: Checkout,
    types: Option<ParameterTypes>,
    autocommit: Autocommit,
    keys: Option<MasterKeys>,
    /// Declared last, so that the connection returns to the pool first.
    _quota: Option<OwnedSemaphorePermit>,
}

/// A transaction of a [`Session`]. It is rolled back when dropped, and any failed statement aborts it.
#[derive(Debug)]
pub struct Transaction<'a> {
    driver: deadpool_postgres::Transaction<'a>,
    types: Option<&'a ParameterTypes>,
    keys: Option<&'a MasterKeys>,
    traffic: Arc<Traffic>,
}

/// Runs statements on a [`Session`], a [`Transaction`], or the application's own tokio-postgres client or transaction.
pub trait Sql: sealed::Spoken + Sync {
    /// Returns all rows.
    fn query(&self, sql: &str, params: Params<'_>) -> impl Future<Output = Result<Vec<Row>, DatabaseError>> + Send {
        async move { self.executor().query(sql, params).await }
    }

    /// Returns exactly one row, or fails.
    fn query_one(&self, sql: &str, params: Params<'_>) -> impl Future<Output = Result<Row, DatabaseError>> + Send {
        async move { self.executor().query_one(sql, params).await }
    }

    /// Returns at most one row, or fails.
    fn query_opt(
        &self,
        sql: &str,
        params: Params<'_>,
    ) -> impl Future<Output = Result<Option<Row>, DatabaseError>> + Send {
        async move { self.executor().query_opt(sql, params).await }
    }

    /// Runs a statement and returns the number of affected rows.
    fn execute(&self, sql: &str, params: Params<'_>) -> impl Future<Output = Result<u64, DatabaseError>> + Send {
        async move { self.executor().execute(sql, params).await }
    }
}

impl<Speaker: sealed::Spoken + Sync> Sql for Speaker {}

/// A connection that the application manages has no keys.
pub fn master_keys(client: &impl Sql) -> Option<&MasterKeys> {
    sealed::Spoken::master_keys(client)
}

/// Records that a statement will have a parameter or a row beyond [`LARGE_MESSAGE_BYTES`].
pub fn expect_large_message(client: &impl Sql) {
    sealed::Spoken::executor(client).note_large_message();
}

/// Runs several statements without parameters in one message.
pub(crate) fn batch_execute<'a>(client: &'a (impl Sql + ?Sized), sql: &'a str) -> DriverCall<'a, ()> {
    sealed::Spoken::executor(client).batch_execute(sql)
}

mod sealed {
    use super::{Executor, MasterKeys};

    pub trait Spoken {
        fn executor(&self) -> Executor<'_>;

        fn master_keys(&self) -> Option<&MasterKeys> {
            None
        }
    }
}

impl Session {
    pub(super) fn new(object: Object, types: Option<ParameterTypes>) -> Self {
        let autocommit = Autocommit::new(types.as_ref().and_then(|types| types.schema.clone()));
        Self { object: object.into(), types, autocommit, keys: None, _quota: None }
    }

    pub(super) fn with_keys(self, keys: Option<MasterKeys>) -> Self {
        Self { keys, ..self }
    }

    pub(super) fn holding(self, quota: Option<OwnedSemaphorePermit>) -> Self {
        Self { _quota: quota, ..self }
    }

    /// Whether a pooler may give each of its transactions to another server process.
    pub fn is_pooled(&self) -> bool {
        self.types.is_some()
    }

    /// Begins a READ COMMITTED transaction that commits durably and uses no JIT compilation, whatever the database's
    /// defaults are. For another isolation level, run `SET TRANSACTION` first.
    pub async fn transaction(&mut self) -> Result<Transaction<'_>, DatabaseError> {
        self.begin().await
    }

    fn begin(&mut self) -> DriverCall<'_, Transaction<'_>> {
        Box::pin(async move {
            let traffic = Arc::clone(&self.object.traffic);
            let call = traffic.call();
            let driver = self.object.client.transaction().await?;
            if let Some(types) = &self.types {
                session_settings::apply_to_transaction(driver.client(), types.schema.as_ref()).await?;
            }
            drop(call);
            Ok(Transaction { driver, types: self.types.as_ref(), keys: self.keys.as_ref(), traffic })
        })
    }
}

impl Transaction<'_> {
    /// Commits. If the connection fails, the transaction may have committed despite the error.
    pub async fn commit(self) -> Result<(), DatabaseError> {
        let _call = self.traffic.call();
        commit(self.driver).await
    }

    /// Rolls back.
    pub async fn rollback(self) -> Result<(), DatabaseError> {
        let _call = self.traffic.call();
        rollback(self.driver).await
    }
}

fn commit(driver: deadpool_postgres::Transaction<'_>) -> DriverCall<'_, ()> {
    Box::pin(async move { Ok(driver.commit().await?) })
}

fn rollback(driver: deadpool_postgres::Transaction<'_>) -> DriverCall<'_, ()> {
    Box::pin(async move { Ok(driver.rollback().await?) })
}

impl sealed::Spoken for Session {
    fn master_keys(&self) -> Option<&MasterKeys> {
        self.keys.as_ref()
    }

    fn executor(&self) -> Executor<'_> {
        let client = &self.object.client;
        let autocommit = self.is_pooled().then_some(&self.autocommit);
        Executor {
            client,
            preparation: Preparation::of(self.types.as_ref(), &client.statement_cache),
            autocommit,
            traffic: Some(&self.object.traffic),
        }
    }
}

impl sealed::Spoken for Transaction<'_> {
    fn master_keys(&self) -> Option<&MasterKeys> {
        self.keys
    }

    fn executor(&self) -> Executor<'_> {
        Executor {
            client: self.driver.client(),
            preparation: Preparation::of(self.types, &self.driver.statement_cache),
            autocommit: None,
            traffic: Some(&self.traffic),
        }
    }
}

impl sealed::Spoken for Client {
    fn executor(&self) -> Executor<'_> {
        Executor { client: self, preparation: Preparation::PreparedEachTime, autocommit: None, traffic: None }
    }
}

impl sealed::Spoken for tokio_postgres::Transaction<'_> {
    fn executor(&self) -> Executor<'_> {
        Executor { client: self.client(), preparation: Preparation::PreparedEachTime, autocommit: None, traffic: None }
    }
}

impl sealed::Spoken for deadpool_postgres::Transaction<'_> {
    fn executor(&self) -> Executor<'_> {
        Executor {
            client: self.client(),
            preparation: Preparation::PreparedOnce(&self.statement_cache),
            autocommit: None,
            traffic: None,
        }
    }
}

statement!(IDENTIFY_SERVER_PROCESS = "SELECT pg_backend_pid()::text || ' ' || pg_postmaster_start_time()::text");

/// Provides the methods of [`Sql`] without importing the trait.
macro_rules! statement_methods {
    ($executor:ty) => {
        impl $executor {
            /// Returns all rows.
            pub async fn query(&self, sql: &str, params: Params<'_>) -> Result<Vec<Row>, DatabaseError> {
                sealed::Spoken::executor(self).query(sql, params).await
            }

            /// Returns exactly one row, or fails.
            pub async fn query_one(&self, sql: &str, params: Params<'_>) -> Result<Row, DatabaseError> {
                sealed::Spoken::executor(self).query_one(sql, params).await
            }

            /// Returns at most one row, or fails.
            pub async fn query_opt(&self, sql: &str, params: Params<'_>) -> Result<Option<Row>, DatabaseError> {
                sealed::Spoken::executor(self).query_opt(sql, params).await
            }

            /// Runs a statement and returns the number of affected rows.
            pub async fn execute(&self, sql: &str, params: Params<'_>) -> Result<u64, DatabaseError> {
                sealed::Spoken::executor(self).execute(sql, params).await
            }

            /// Identifies the server process by its pid and the server's start time, without a prepared statement.
            pub(super) async fn server_process(&self) -> Result<Option<String>, DatabaseError> {
                let executor = sealed::Spoken::executor(self);
                let _call = executor.traffic.map(Traffic::call);
                let response = executor.client.simple_query(IDENTIFY_SERVER_PROCESS.text()).await?;
                Ok(response.iter().find_map(|message| match message {
                    SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                    _ => None,
                }))
            }

            /// Runs several statements without parameters in one message.
            pub async fn batch_execute(&self, sql: &str) -> Result<(), DatabaseError> {
                sealed::Spoken::executor(self).batch_execute(sql).await
            }
        }
    };
}

statement_methods!(Session);
statement_methods!(Transaction<'_>);

/// A connection and its way of preparing statements.
#[derive(Clone, Copy)]
pub struct Executor<'a> {
    client: &'a Client,
    preparation: Preparation<'a>,
    /// Set outside a transaction behind a pooler.
    autocommit: Option<&'a Autocommit>,
    /// Not set on a connection that the application manages.
    traffic: Option<&'a Traffic>,
}

#[derive(Clone, Copy)]
enum Preparation<'a> {
    /// Prepared on first use and cached.
    PreparedOnce(&'a StatementCache),
    /// Prepared, run and closed, on a connection that the application manages.
    PreparedEachTime,
    /// Unnamed, with known parameter types, behind a transaction pooler.
    Unnamed(&'a ParameterTypes),
}

impl<'a> Preparation<'a> {
    fn of(types: Option<&'a ParameterTypes>, cache: &'a StatementCache) -> Self {
        types.map_or(Self::PreparedOnce(cache), Self::Unnamed)
    }
}

macro_rules! dispatch {
    ($executor:ident, $sql:ident, $params:ident, $named:ident, $unnamed:ident) => {{
        let _call = $executor.traffic.map(Traffic::call);
        let turn = match $executor.traffic {
            Some(traffic) => Some(traffic.preparing.lock().await),
            None => None,
        };
        let result = match $executor.preparation {
            Preparation::PreparedOnce(cache) => {
                let statement = prepared($executor.client, cache, $sql).await?;
                drop(turn);
                checked(cache, $sql, $executor.client.$named(&statement, $params).await)
            }
            Preparation::PreparedEachTime => Ok($executor.client.$named($sql, $params).await?),
            Preparation::Unnamed(types) => {
                let typed = types.add_to($executor.client, $sql, $params).await?;
                drop(turn);
                $executor.run($sql, $executor.client.$unnamed($sql, &typed).boxed()).await
            }
        };
        result.inspect_err(|error| $executor.note_error(error))
    }};
}

impl<'a> Executor<'a> {
    async fn run<T: Send>(
        self,
        sql: &str,
        statement: BoxFuture<'_, Result<T, tokio_postgres::Error>>,
    ) -> Result<T, DatabaseError> {
        Ok(match self.autocommit {
            Some(autocommit) => autocommit.run(self.client, sql, statement).boxed().await?,
            None => statement.await?,
        })
    }

    fn query(self, sql: &'a str, params: Params<'a>) -> DriverCall<'a, Vec<Row>> {
        if admission::is_metered() {
            return self.query_for_request(sql, params);
        }
        Box::pin(async move { dispatch!(self, sql, params, query, query_typed).inspect(|rows| self.note_sizes(rows)) })
    }

    fn query_for_request(self, sql: &'a str, params: Params<'a>) -> DriverCall<'a, Vec<Row>> {
        Box::pin(async move {
            let rows = dispatch!(self, sql, params, query_metered, query_typed_metered)?;
            // The connection is still receiving the rest.
            if matches!(rows, Err(MemoryRefusal::TooLarge(_))) {
                self.note_large_message();
            }
            rows.inspect(|rows| self.note_sizes(rows)).map_err(metered::refused)
        })
    }

    fn query_one(self, sql: &'a str, params: Params<'a>) -> DriverCall<'a, Row> {
        Box::pin(async move {
            let row = dispatch!(self, sql, params, query_one, query_typed_one)?;
            self.note_sizes(std::slice::from_ref(&row));
            metered::charge_row(Some(&row)).await?;
            Ok(row)
        })
    }

    fn query_opt(self, sql: &'a str, params: Params<'a>) -> DriverCall<'a, Option<Row>> {
        Box::pin(async move {
            let row = dispatch!(self, sql, params, query_opt, query_typed_opt)?;
            self.note_sizes(row.as_slice());
            metered::charge_row(row.as_ref()).await?;
            Ok(row)
        })
    }

    fn execute(self, sql: &'a str, params: Params<'a>) -> DriverCall<'a, u64> {
        Box::pin(async move { dispatch!(self, sql, params, execute, execute_typed) })
    }

    fn batch_execute(self, sql: &'a str) -> DriverCall<'a, ()> {
        Box::pin(async move {
            let _call = self.traffic.map(Traffic::call);
            self.run(sql, self.client.batch_execute(sql).boxed()).await.inspect_err(|error| self.note_error(error))
        })
    }

    fn note_error(self, error: &DatabaseError) {
        if let Some(traffic) = self.traffic.filter(|_| error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)) {
            traffic.was_read_only.store(true, Ordering::Relaxed);
        }
    }

    fn note_sizes(self, rows: &[Row]) {
        if rows.iter().any(|row| row.raw_size_bytes() > LARGE_MESSAGE_BYTES) {
            self.note_large_message();
        }
    }

    fn note_large_message(self) {
        if let Some(traffic) = self.traffic {
            traffic.was_large.store(true, Ordering::Relaxed);
        }
    }
}

async fn prepared(client: &Client, cache: &StatementCache, sql: &str) -> Result<Statement, DatabaseError> {
    if cache.size() >= PREPARED_MAX {
        cache.clear();
    }
    Ok(cache.prepare(client, sql).await?)
}

/// Evicts a statement that the server no longer has, or whose result type a migration changed, so that it is prepared
/// again.
fn checked<T>(cache: &StatementCache, sql: &str, result: Result<T, tokio_postgres::Error>) -> Result<T, DatabaseError> {
    let again = [SqlState::INVALID_SQL_STATEMENT_NAME, SqlState::FEATURE_NOT_SUPPORTED];
    if result.as_ref().is_err_and(|error| error.code().is_some_and(|code| again.contains(code))) {
        cache.remove(sql, &[]);
    }
    Ok(result?)
}
