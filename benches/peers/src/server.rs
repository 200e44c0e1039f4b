//! A private PostgreSQL server with default durability, and a new database for each run.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use surehook_testkit::postgres::{self, Client, Cluster, Settings};
use tokio::task::JoinHandle;

use crate::contender::PRODUCER;

const SAMPLE_EVERY: Duration = Duration::from_millis(50);

const STATEMENTS: &str = "shared_preload_libraries=pg_stat_statements";
const COSTLIEST: &str = "
    SELECT calls, rows, total_exec_time, 1000 * total_exec_time / greatest(calls, 1), wal_bytes::float8,
           left(regexp_replace(query, '\\s+', ' ', 'g'), 100)
      FROM pg_stat_statements WHERE dbid = (SELECT oid FROM pg_database WHERE datname = $1) ORDER BY total_exec_time DESC LIMIT 20";

pub(crate) struct Server {
    cluster: Cluster,
    admin: Client,
    databases: Vec<String>,
    shows_statements: bool,
}

/// Samples of `pg_stat_activity` for one database, excluding producers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Activity {
    pub(crate) connections_max: i64,
    pub(crate) transaction_longest: Duration,
}

impl Server {
    /// `shows_statements` prints the costliest statements of each run.
    pub(crate) async fn start(settings: &[String], shows_statements: bool) -> Result<Self> {
        let mut more = settings.to_vec();
        if shows_statements {
            more.push(STATEMENTS.into());
        }
        let cluster = Cluster::start(Settings { durable: true, more, ..Settings::default() }).await;
        let admin = postgres::connect(&cluster.url("postgres")).await;
        if shows_statements {
            admin.batch_execute("CREATE EXTENSION pg_stat_statements").await?;
        }
        Ok(Self { cluster, admin, databases: Vec::new(), shows_statements })
    }

    /// The directory of the Unix socket.
    pub(crate) fn socket(&self) -> Result<PathBuf> {
        Ok(self.cluster.data().parent().context("the data directory has no parent")?.to_owned())
    }

    pub(crate) fn id(&self) -> u32 {
        self.cluster.pid().unwrap_or(0)
    }

    pub(crate) async fn version(&self) -> Result<String> {
        Ok(self.admin.query_one("SHOW server_version", &[]).await?.get(0))
    }

    /// Opens a connection that is not counted as a worker's.
    pub(crate) async fn connect(&self, database: &str) -> Client {
        postgres::connect(&format!("{} application_name={PRODUCER}", self.cluster.url(database))).await
    }

    /// Creates an empty database.
    pub(crate) async fn create(&mut self) -> Result<String> {
        let name = format!("run_{}", self.databases.len());
        self.admin.batch_execute(&format!("CREATE DATABASE {name}")).await?;
        self.databases.push(name.clone());
        Ok(name)
    }

    /// Does the pending work of autovacuum and the checkpointer, so that it does not happen during the measurement.
    pub(crate) async fn settle(&self, database: &str) -> Result<()> {
        let client = self.connect(database).await;
        client.batch_execute("VACUUM ANALYZE").await?;
        self.checkpoint().await
    }

    pub(crate) async fn checkpoint(&self) -> Result<()> {
        self.admin.batch_execute("CHECKPOINT").await?;
        if self.shows_statements {
            self.admin.execute("SELECT pg_stat_statements_reset()", &[]).await?;
        }
        Ok(())
    }

    /// How often autovacuum has vacuumed a table of this database.
    pub(crate) async fn autovacuums(&self, database: &str) -> Result<f64> {
        let sql = "SELECT sum(autovacuum_count)::float8 FROM pg_stat_user_tables";
        Ok(self.connect(database).await.query_one(sql, &[]).await?.get(0))
    }

    pub(crate) async fn drop_databases(&mut self) -> Result<()> {
        for database in std::mem::take(&mut self.databases) {
            if self.shows_statements {
                self.show_statements(&database).await?;
            }
            self.admin.batch_execute(&format!("DROP DATABASE {database} WITH (FORCE)")).await?;
        }
        Ok(())
    }

    async fn show_statements(&self, database: &str) -> Result<()> {
        eprintln!("   calls     rows  total ms  us each    wal KB  statement");
        for row in self.admin.query(COSTLIEST, &[&database]).await? {
            let (calls, rows): (i64, i64) = (row.get(0), row.get(1));
            let (total_ms, each_us, wal): (f64, f64, f64) = (row.get(2), row.get(3), row.get(4));
            let statement: String = row.get(5);
            eprintln!("{calls:8} {rows:8} {total_ms:9.0} {each_us:8.0} {:9.0}  {statement}", wal / 1024.0);
        }
        Ok(())
    }

    /// Samples the connections to a database until [`Watch::finish`].
    pub(crate) async fn watch(&self, database: &str) -> Watch {
        let client = postgres::connect(&self.cluster.url("postgres")).await;
        let database = database.to_owned();
        let (stop, mut stopped) = tokio::sync::oneshot::channel();
        let task = tokio::spawn(async move {
            let sql = "SELECT count(*), coalesce(max(extract(epoch FROM clock_timestamp() - xact_start)), 0)::float8
                         FROM pg_stat_activity
                        WHERE datname = $1 AND backend_type = 'client backend' AND application_name <> $2";
            let sql = client.prepare(sql).await?;
            let mut seen = Activity::default();
            loop {
                let row = client.query_one(&sql, &[&database, &PRODUCER]).await?;
                seen.connections_max = seen.connections_max.max(row.get(0));
                let open = Duration::from_secs_f64(row.get::<_, f64>(1).max(0.0));
                seen.transaction_longest = seen.transaction_longest.max(open);
                if tokio::time::timeout(SAMPLE_EVERY, &mut stopped).await.is_ok() {
                    return Ok(seen);
                }
            }
        });
        Watch { task, stop }
    }
}

pub(crate) struct Watch {
    task: JoinHandle<Result<Activity>>,
    stop: tokio::sync::oneshot::Sender<()>,
}

impl Watch {
    pub(crate) async fn finish(self) -> Result<Activity> {
        // The task may have failed already; awaiting it returns the error.
        let _ = self.stop.send(());
        self.task.await?
    }
}
