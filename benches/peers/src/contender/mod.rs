//! The systems under test. Each runs in child processes that read one JSON command per line, write one response per line,
//! and exit at the end of their input.

mod bare;
#[cfg(feature = "graphile")]
mod graphile;
mod insert;
#[cfg(feature = "outbox-core")]
mod outbox_core;
mod plain;
mod producer;
#[cfg(feature = "released")]
mod released;
mod surehook;
#[cfg(feature = "webhooksmith")]
mod webhooksmith;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};

pub(crate) use self::producer::Starts;
use self::surehook::{Api, Surehook};
use crate::clock::now_ns;
use crate::load::{Item, Load};

/// The only contender whose producer runs in the worker's process.
pub(crate) const HANDOVER: &str = "surehook-handover";

/// The names and descriptions of the contenders in this build.
pub(crate) const ALL: &[(&str, &str)] = &[
    ("surehook", "outbox_publish and the default worker"),
    ("surehook-enqueue", "outbox_enqueue and the default worker"),
    (HANDOVER, "Wake::enqueue in the worker's process"),
    #[cfg(feature = "released")]
    ("surehook-0.1.0", "outbox_enqueue and the worker of release 0.1.0"),
    ("river", "River (needs Go): 1,000 workers, 1 ms fetch cooldown, a notification per insert"),
    ("river-batched", "River with a 20 ms cooldown for fetches and notifications"),
    #[cfg(feature = "graphile")]
    ("graphile-256", "graphile_worker: concurrency and local queue of 256, completions batched for 5 ms"),
    #[cfg(feature = "graphile")]
    ("graphile-batched", "graphile-256, polling every 20 ms instead of listening"),
    #[cfg(feature = "graphile")]
    ("graphile-1000", "graphile_worker with a concurrency and local queue of 1,000"),
    #[cfg(feature = "outbox-core")]
    ("outbox-core", "outbox-core: batches of 1,000, sent sequentially by one manager"),
    #[cfg(feature = "outbox-core")]
    ("outbox-core-16", "outbox-core with 16 managers"),
    #[cfg(feature = "webhooksmith")]
    ("webhooksmith", "webhooksmith: batches of 500, sent concurrently"),
    ("plain", "ten rows per second, sent sequentially inside the claiming transaction"),
    ("insert", "a plain INSERT without a worker; the baseline of `produce`"),
    ("bare", "a loop that signs and sends without a database; the baseline of `one`"),
];

/// The arguments of a contender's process.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Setup {
    /// The directory of PostgreSQL's socket.
    #[arg(long)]
    pub(crate) socket: PathBuf,
    /// The database name.
    #[arg(long)]
    pub(crate) database: String,
    /// The receiver's port.
    #[arg(long)]
    pub(crate) port: u16,
    /// The number of endpoints.
    #[arg(long)]
    pub(crate) endpoints: u16,
    /// The request timeout.
    #[arg(long)]
    pub(crate) timeout_ms: u64,
}

impl Setup {
    pub(crate) fn database_url(&self) -> String {
        format!("host={} user=postgres dbname={}", self.socket.display(), self.database)
    }

    /// Connection options for sqlx 0.8.
    #[cfg(any(feature = "outbox-core", feature = "webhooksmith"))]
    pub(crate) fn sqlx08(&self, application_name: &str) -> sqlx08::postgres::PgConnectOptions {
        let options = sqlx08::postgres::PgConnectOptions::new().socket(&self.socket).username("postgres");
        options.database(&self.database).application_name(application_name)
    }

    pub(crate) fn deadline(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }
}

/// One line of a contender's input.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
pub(crate) enum Command {
    /// Creates the schema and the endpoints.
    Prepare,
    /// Creates a backlog with the contender's bulk API.
    Fill { load: Load },
    /// Starts the worker.
    Start,
    /// Commits events at a fixed rate.
    Produce { load: Load, per_second: u32 },
    /// Commits events as fast as possible. Ignores `load.deliveries`.
    Saturate { load: Load, seconds: u32 },
    /// Waits until all deliveries are recorded.
    Settle,
    /// Stops the worker gracefully.
    Stop,
}

/// One line of a contender's output.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Response {
    pub(crate) begun_ns: u64,
    pub(crate) done_ns: u64,
    pub(crate) starts: Starts,
    pub(crate) error: Option<String>,
}

const SETTLE_POLL: Duration = Duration::from_millis(5);

/// The `application_name` of connections that do not belong to a worker.
pub(crate) const PRODUCER: &str = "producer";
pub(crate) const PRODUCER_CONNECTIONS: u32 = 16;

/// The implementation of the [`Command`]s for one system.
trait Contender: Sized + Send + Sync + 'static {
    /// The setting in which contenders of the same system differ.
    type Variant;

    /// Must not start the worker.
    fn open(setup: Setup, variant: Self::Variant) -> impl Future<Output = Result<Self>> + Send;
    fn prepare(&self) -> impl Future<Output = Result<()>> + Send;
    fn fill(&self, load: Load) -> impl Future<Output = Result<()>> + Send;
    fn start(&mut self) -> impl Future<Output = Result<()>> + Send;
    /// Adds one event between an explicit BEGIN and COMMIT.
    fn enqueue(&self, item: Item, payload: String) -> impl Future<Output = Result<()>> + Send;
    /// Whether any delivery is not yet recorded as complete.
    fn pending(&self) -> impl Future<Output = Result<bool>> + Send;
    fn stop(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// Runs a contender's process.
pub(crate) fn main(name: &str, setup: Setup) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        match name {
            "surehook" => run::<Surehook>(setup, Api::Publish).await,
            "surehook-enqueue" => run::<Surehook>(setup, Api::Enqueue).await,
            HANDOVER => run::<Surehook>(setup, Api::Handover).await,
            #[cfg(feature = "released")]
            "surehook-0.1.0" => run::<released::Released>(setup, ()).await,
            "bare" => run::<bare::Bare>(setup, ()).await,
            "insert" => run::<insert::Insert>(setup, ()).await,
            "plain" => run::<plain::Plain>(setup, ()).await,
            #[cfg(feature = "graphile")]
            "graphile-256" => run::<graphile::Graphile>(setup, graphile::Mode::Listen(256)).await,
            #[cfg(feature = "graphile")]
            "graphile-batched" => run::<graphile::Graphile>(setup, graphile::Mode::Poll(256)).await,
            #[cfg(feature = "graphile")]
            "graphile-1000" => run::<graphile::Graphile>(setup, graphile::Mode::Listen(1000)).await,
            #[cfg(feature = "outbox-core")]
            "outbox-core" => run::<outbox_core::OutboxCore>(setup, 1).await,
            #[cfg(feature = "outbox-core")]
            "outbox-core-16" => run::<outbox_core::OutboxCore>(setup, 16).await,
            #[cfg(feature = "webhooksmith")]
            "webhooksmith" => run::<webhooksmith::Webhooksmith>(setup, 500).await,
            _ => anyhow::bail!("this build has no contender named {name}"),
        }
    })
}

async fn run<C: Contender>(setup: Setup, variant: C::Variant) -> Result<()> {
    let mut contender = Arc::new(C::open(setup, variant).await?);
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        let command = serde_json::from_str(&line).with_context(|| format!("invalid command: {line}"))?;
        let begun_ns = now_ns();
        let (starts, error) = match execute(&mut contender, command).await {
            Ok(starts) => (starts, None),
            Err(error) => (Starts::new(), Some(format!("{error:#}"))),
        };
        println!("{}", serde_json::to_string(&Response { begun_ns, done_ns: now_ns(), starts, error })?);
    }
    Ok(())
}

async fn execute<C: Contender>(contender: &mut Arc<C>, command: Command) -> Result<Starts> {
    match command {
        Command::Produce { load, per_second } => return producer::at_rate(contender, load, per_second).await,
        Command::Saturate { load, seconds } => return producer::saturate(contender, load, seconds).await,
        Command::Prepare => contender.prepare().await?,
        Command::Fill { load } => contender.fill(load).await?,
        Command::Start => Arc::get_mut(contender).context("a producer is still running")?.start().await?,
        Command::Settle => {
            while contender.pending().await? {
                tokio::time::sleep(SETTLE_POLL).await;
            }
        }
        Command::Stop => Arc::get_mut(contender).context("a producer is still running")?.stop().await?,
    }
    Ok(Starts::new())
}
