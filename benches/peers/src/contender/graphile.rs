//! graphile_worker with a local queue and batched completions. It deletes completed jobs and does not preserve order.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use graphile_worker::{
    IntoTaskHandlerResult, JobSpec, LocalQueueConfig, RawJobSpec, TaskHandler, WorkerContext, WorkerOptions,
    WorkerUtils,
};
use serde::{Deserialize, Serialize};
use sqlx::PgPool;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};

use super::{Contender, PRODUCER, PRODUCER_CONNECTIONS, Setup};
use crate::clock::now_ns;
use crate::load::{Item, Load};
use crate::post::Poster;

const SCHEMA: &str = "graphile_worker";

/// How the worker finds jobs.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    /// For latency: every notification wakes the worker, which has this concurrency.
    Listen(usize),
    /// For throughput: the worker ignores notifications, each of which would wake all of its tasks.
    Poll { every_ms: u64 },
}

pub(crate) struct Graphile {
    setup: Setup,
    mode: Mode,
    producer: PgPool,
    utils: WorkerUtils,
}

/// The body is the job's payload; its keys are those of [`Item::payload`].
#[derive(Debug, Serialize, Deserialize)]
struct Deliver {
    at: u64,
    ep: u16,
    id: u32,
    ln: u32,
    sq: u32,
    r#ref: String,
    text: String,
}

impl TaskHandler for Deliver {
    const IDENTIFIER: &'static str = "deliver";

    async fn run(self, context: WorkerContext) -> impl IntoTaskHandlerResult {
        let poster = context.get_ext::<Poster>().context("the worker has no HTTP client")?;
        let body = serde_json::to_vec(&self)?;
        poster.send(self.ep, Bytes::from(body)).await
    }
}

impl Contender for Graphile {
    type Variant = Mode;

    async fn open(setup: Setup, mode: Mode) -> Result<Self> {
        let options = options(&setup).application_name(PRODUCER);
        let producer = pool_options(PRODUCER_CONNECTIONS).connect_lazy_with(options);
        let utils = WorkerUtils::new(producer.clone(), SCHEMA);
        Ok(Self { setup, mode, producer, utils })
    }

    async fn prepare(&self) -> Result<()> {
        Ok(self.utils.migrate().await?)
    }

    async fn fill(&self, load: Load) -> Result<()> {
        let items: Vec<Item> = load.items().collect();
        for batch in items.chunks(1000) {
            let jobs: Result<Vec<_>> =
                batch.iter().map(|item| job(&item.payload(now_ns(), load.payload_bytes))).collect();
            self.utils.add_raw_jobs(&jobs?).await?;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        let options = options(&self.setup).application_name("worker");
        let pool = pool_options(20).connect_with(options).await?;
        let worker = worker_options(self.mode)
            .pg_pool(pool)
            .schema(SCHEMA)
            .complete_job_batch_delay(Duration::from_millis(5))
            .fail_job_batch_delay(Duration::from_millis(5))
            // Enables the recovery of a dead worker's jobs.
            .heartbeat_interval(Duration::from_secs(1))
            .sweep_interval(Duration::from_secs(1))
            .sweep_threshold(Duration::from_secs(3))
            .recovery_delay(Duration::ZERO)
            .add_extension(Poster::new(self.setup.port, self.setup.deadline()))
            .define_job::<Deliver>()
            .init()
            .await?;
        tokio::spawn(async move {
            if let Err(error) = worker.run().await {
                eprintln!("graphile_worker failed: {error}");
            }
        });
        Ok(())
    }

    async fn enqueue(&self, _item: Item, payload: String) -> Result<u64> {
        let job = job(&payload)?;
        let mut transaction = self.producer.begin().await?;
        self.utils.clone().with_executor(&mut *transaction).add_raw_job(&job.identifier, job.payload, job.spec).await?;
        let commit_ns = now_ns();
        transaction.commit().await?;
        Ok(commit_ns)
    }

    async fn pending(&self) -> Result<bool> {
        let sql = "SELECT EXISTS (SELECT FROM graphile_worker._private_jobs)";
        Ok(sqlx::query_scalar(sql).fetch_one(&self.producer).await?)
    }
}

fn worker_options(mode: Mode) -> WorkerOptions {
    let concurrency = match mode {
        Mode::Listen(concurrency) => concurrency,
        Mode::Poll { .. } => 256,
    };
    let options = WorkerOptions::default().concurrency(concurrency);
    let queue = LocalQueueConfig::default().with_size(concurrency);
    match mode {
        Mode::Listen(_) => options.poll_interval(Duration::from_millis(500)).local_queue(queue),
        // A local queue that is emptied just as it is filled stops fetching until its TTL, five minutes by default.
        Mode::Poll { every_ms } => options
            .use_notification_delivery(false)
            .poll_interval(Duration::from_millis(every_ms))
            .local_queue(queue.with_ttl(Duration::from_millis(100))),
    }
}

/// sqlx pings a connection before each use by default, which the other contenders do not pay for.
fn pool_options(connections: u32) -> PgPoolOptions {
    PgPoolOptions::new().max_connections(connections).test_before_acquire(false)
}

fn options(setup: &Setup) -> PgConnectOptions {
    PgConnectOptions::new().socket(&setup.socket).username("postgres").database(&setup.database)
}

fn job(payload: &str) -> Result<RawJobSpec> {
    let payload = serde_json::from_str(payload)?;
    Ok(RawJobSpec { identifier: Deliver::IDENTIFIER.into(), payload, spec: JobSpec::default() })
}
