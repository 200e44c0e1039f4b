//! [`TestApp`] runs the use cases and the router inside a test, against real PostgreSQL and git. Setup failures panic.
//! Not part of the product.
//!
//! Nothing runs in the background unless the test starts it. Tests of flags, output, signals, kills and upgrades need a
//! process, and are in the crate `surehook`.
#![expect(clippy::disallowed_methods, reason = "tests read the database with SQL")]

mod alerts;
mod builds;
mod delivery;
mod forge_site;
mod forges;
mod http;
mod jobs;
mod listener;
mod repositories;

use std::path::Path;

use axum::Router;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use surehook_app::App;
use surehook_capture::repository::hosted::Storage;
use surehook_core::config::timings::Timings;
use surehook_outbox::Wake;
use surehook_runtime::Database;
use surehook_test_features as _;
use surehook_testkit::git::Sandbox;
use surehook_testkit::postgres::{self, Client, TestDatabase};
use surehook_testkit::{DEADLINE, try_eventually};

pub use self::builds::DeadlineCheck;
pub use self::delivery::{OWNED_SECRET, SECRET};
pub use self::forge_site::ForgeSite;
pub use self::http::TestResponse;
pub use self::listener::TestListener;

/// The size of the pool of [`TestApp::database`].
///
/// Connections are opened on demand, and each one costs PostgreSQL more than most tests' queries.
pub const CONNECTIONS_MAX: usize = 8;

/// One installation, with its own database and data directory.
pub struct TestApp {
    /// An administrator's access, as the first argument of a use case.
    pub app: App,
    /// The pool that `app` uses.
    pub database: Database,
    /// The test's own connection.
    pub sql: Client,
    /// Runs git clients.
    pub git: Sandbox,
    /// The hosted repositories.
    pub storage: Storage,
    /// Wakes its workers.
    pub wake: Wake,
    router: Router,
    data: tempfile::TempDir,
    test_database: TestDatabase,
}

impl TestApp {
    /// Creates an empty installation.
    pub async fn new() -> Self {
        Self::with_database(migrated_database().await).await
    }

    /// Creates an empty installation in a cluster of its own, without autovacuum or the transactions of other tests.
    pub async fn isolated() -> Self {
        Self::with_database(postgres::isolated_database(migrate).await).await
    }

    async fn with_database(test_database: TestDatabase) -> Self {
        Timings::parse(surehook_testkit::TIMINGS).expect("valid timings").install();
        let database = Database::connect(test_database.url(), "test", CONNECTIONS_MAX).expect("a valid URL");
        let data = surehook_testkit::memory_directory();
        let storage = Storage::open(data.path(), &database).await.expect("the storage opens");
        Self {
            app: App::new(database.clone()).with_storage(storage.clone()),
            database,
            sql: test_database.client().await,
            git: Sandbox::in_memory(),
            storage,
            wake: Wake::default(),
            router: Router::new(),
            data,
            test_database,
        }
    }

    /// The data directory.
    pub fn data(&self) -> &Path {
        self.data.path()
    }

    /// The connection string of the database.
    pub fn database_url(&self) -> &str {
        self.test_database.url()
    }

    /// Runs statements that return nothing.
    pub async fn execute(&self, sql: &str) {
        self.sql.batch_execute(sql).await.expect("the statements succeed");
    }

    /// Runs a query that returns one `bigint`.
    pub async fn count(&self, sql: &str) -> i64 {
        self.sql.query_one(sql, &[]).await.expect("the query succeeds").get(0)
    }

    /// Waits until an SQL condition is true.
    pub async fn until(&self, condition: &str) {
        let sql = format!("SELECT count(*) WHERE {condition}");
        if self.count(&sql).await == 1 {
            return;
        }
        // Otherwise the worker would find work that was added with SQL only at its next poll.
        self.wake.wake();
        let met = try_eventually(DEADLINE, async || (self.count(&sql).await == 1).then_some(())).await;
        assert!(met.is_some(), "this condition did not come true: {condition}");
    }
}

/// A new database with the current schema.
pub async fn migrated_database() -> TestDatabase {
    postgres::database("surehook", migrate).await
}

async fn migrate(url: &str) {
    let database = Database::connect(url, "test", 2).expect("a valid URL");
    surehook_store::prepare(&database).await.expect("the migrations apply");
    database.close().await;
    postgres::shorten_partitions(url).await;
}

/// Builds a use case's request from the JSON that the API accepts for it.
#[track_caller]
pub fn request<T: DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).expect("a valid request")
}

/// Converts a use case's result to the JSON that the API and `--json` show.
pub fn view(result: impl Serialize) -> Value {
    serde_json::to_value(result).expect("a serializable view")
}
