//! Shared fixtures: a migrated database, endpoints, events and workers.
#![allow(dead_code, unreachable_pub, reason = "each test file uses its part of it")]

pub mod backfills;
pub mod explain;

use std::time::Duration;

use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::model::routing::{Event, Subscription};
use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_outbox::store::publishing::batch::enqueue_routed;
use surehook_outbox::store::publishing::routing::{Decisions, Router};
use surehook_outbox::{Database, NewEvent, Pooler, Scope, Transaction, Wake, Worker, WorkerSettings};
use surehook_runtime::migrate::migrate;
pub use surehook_testkit::DEADLINE;
use surehook_testkit::postgres::{self, Client, Pgbouncer, TestDatabase};
use uuid::Uuid;

/// The secret of every endpoint here.
pub const SECRET: &str = "s3cret";

pub struct Outbox {
    pub database: Database,
    pub sql: Client,
    pub wake: Wake,
    pub test_database: TestDatabase,
    pub pooler: Option<Pgbouncer>,
}

/// Whether the code under test connects through pgbouncer, as it does in `./test --long pooled`.
pub fn is_pooled() -> bool {
    std::env::var_os("TEST_POOLED").is_some()
}

/// Sessions that the pooler has for all that the tests do at once.
const SERVER_SESSIONS: u32 = 4;

/// A new database with the outbox's tables.
pub async fn database() -> TestDatabase {
    postgres::database("outbox", async |url| {
        install(url).await;
        postgres::shorten_partitions(url).await;
    })
    .await
}

pub async fn install(url: &str) {
    let database = Database::connect(url, "template", 1).unwrap();
    migrate(&database, "outbox", OUTBOX).await.unwrap();
    database.close().await;
}

impl Outbox {
    pub async fn new() -> Self {
        // What the worker logs is shown with a test that fails.
        let _ = tracing_subscriber::fmt().with_test_writer().with_max_level(tracing::Level::WARN).try_init();
        let test_database = database().await;
        let pooler = pooler().await;
        let database = connect(&test_database, pooler.as_ref(), 8);
        let sql = test_database.client().await;
        Self { database, sql, wake: Wake::default(), test_database, pooler }
    }

    /// An outbox that other tests cannot disturb, and that is never pooled.
    pub async fn isolated() -> Self {
        let test_database = postgres::isolated_database(async |url| install(url).await).await;
        let database = connect(&test_database, None, 8);
        let sql = test_database.client().await;
        Self { database, sql, wake: Wake::default(), test_database, pooler: None }
    }

    /// A backfill waits for all older transactions in its cluster, including those of other tests.
    pub async fn for_backfills() -> Self {
        if is_pooled() { Self::new().await } else { Self::isolated().await }
    }

    /// An endpoint that may be private and retries quickly; `settings` is the rest of an UPDATE's SET list, or empty.
    pub async fn endpoint(&self, name: &str, url: &str, settings: &str) -> Uuid {
        let row = self
            .sql
            .query_one(
                "INSERT INTO endpoints (name, url, secret, allow_private, timeout_ms, retry_max_delay_ms)
                 VALUES ($1, $2, $3, true, 30000, 20) RETURNING endpoint_id",
                &[&name, &url, &SECRET],
            )
            .await
            .unwrap();
        let id: Uuid = row.get(0);
        if !settings.is_empty() {
            self.sql.execute(&format!("UPDATE endpoints SET {settings} WHERE endpoint_id = $1"), &[&id]).await.unwrap();
        }
        id
    }

    /// Records an event as the product does: it enqueues, commits, and then wakes the worker.
    pub async fn record_event(&self, aggregate_id: &str, payload: &str) -> Uuid {
        let event_id = self.record_without_wake(aggregate_id, payload.as_bytes()).await;
        self.wake.wake();
        event_id
    }

    /// Like [`Self::record_event`], but only a poll finds the event.
    pub async fn record_without_wake(&self, aggregate_id: &str, payload: &[u8]) -> Uuid {
        commit_event(&self.database, None, aggregate_id, payload).await
    }

    /// Like [`Self::record_event`], but panics if it waits a second for a lock. That excludes CPU and disk time.
    pub async fn record_with_lock_timeout(&self) {
        commit_event(&self.database, Some("SET LOCAL lock_timeout = '1s'"), "a", b"{}").await;
        self.wake.wake();
    }

    pub fn worker(&self) -> Worker {
        self.worker_with(settings())
    }

    pub fn worker_with(&self, settings: WorkerSettings) -> Worker {
        Worker::start(self.database.clone(), settings, self.wake.clone())
    }

    pub async fn count(&self, sql: &str) -> i64 {
        self.sql.query_one(sql, &[]).await.unwrap().get(0)
    }

    pub async fn pending(&self) -> i64 {
        self.count("SELECT coalesce(sum(last_seq - done_seq), 0)::bigint FROM outbox_lanes").await
    }

    /// Waits until nothing is pending.
    pub async fn drained(&self) {
        self.until("SELECT count(*) = 0 FROM outbox_lanes WHERE ready_at IS NOT NULL").await;
    }

    /// Waits until a query of one boolean says true.
    pub async fn until(&self, sql: &str) {
        // Planned once: over partitioned tables, planning costs more than execution.
        let statement = self.sql.prepare(sql).await.unwrap();
        surehook_testkit::eventually(DEADLINE, async || {
            self.sql.query_one(&statement, &[]).await.unwrap().get::<_, bool>(0).then_some(())
        })
        .await;
    }

    /// The states of all deliveries with their numbers.
    pub async fn states(&self) -> Vec<(String, i64)> {
        let rows = self
            .sql
            .query("SELECT status, count(*) FROM outbox_status GROUP BY status ORDER BY status", &[])
            .await
            .unwrap();
        rows.iter().map(|row| (row.get(0), row.get(1))).collect()
    }
}

/// The router for endpoints without routing settings, which never need a decision.
struct NoRouting;

impl Router for NoRouting {
    fn route<'a>(
        &'a self,
        _: &'a Transaction<'_>,
        _: &'a [Event<'a>],
        _: &'a [Subscription],
        _: usize,
    ) -> Decisions<'a> {
        unreachable!("the fixture's endpoints have no routing settings")
    }
}

/// Commits one event through [`enqueue_routed`], as capture and alerting do. `setup` runs first in the transaction.
pub async fn commit_event(database: &Database, setup: Option<&str>, aggregate_id: &str, payload: &[u8]) -> Uuid {
    let mut session = database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    if let Some(setup) = setup {
        transaction.batch_execute(setup).await.unwrap();
    }
    let event = NewEvent { event_type: "Happened", aggregate_id, payload, ..NewEvent::default() };
    let enqueued = enqueue_routed(&transaction, &NoRouting, &[event], &[]).await.unwrap();
    transaction.commit().await.unwrap();
    enqueued[0].event_id()
}

/// The pooler that pooled tests go through, if there is one.
pub async fn pooler() -> Option<Pgbouncer> {
    if is_pooled() { Pgbouncer::start(postgres::shared().await, SERVER_SESSIONS).await } else { None }
}

/// A pool of sessions with the database; in pooled tests through the pooler, and where there is none said as if there were.
pub fn connect(test_database: &TestDatabase, pooler: Option<&Pgbouncer>, sessions_max: usize) -> Database {
    let kind = if is_pooled() { Pooler::Transaction } else { Pooler::None };
    let url = pooler.map_or_else(|| test_database.url().to_owned(), |pooler| pooler.url(test_database.name()));
    Database::connect_through(kind, &url, "outbox-test", sessions_max).unwrap()
}

/// The settings of a new endpoint for every event.
pub fn endpoint_at(url: &str) -> EndpointChange {
    EndpointChange { url: Some(url.into()), scope: Some(Scope::All), ..EndpointChange::default() }
}

/// Settings for tests: looks often, so that nothing takes longer than it must.
pub fn settings() -> WorkerSettings {
    WorkerSettings {
        poll: Duration::from_millis(50),
        grace: Duration::from_secs(5),
        node: "test".into(),
        ..WorkerSettings::default()
    }
}
