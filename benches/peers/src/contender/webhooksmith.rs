//! webhooksmith. A worker claims a batch, sends all of it at once, and claims the next when the last response is recorded; rows
//! and attempts are kept.

use std::time::Duration;

use anyhow::{Context as _, Result};
use sqlx08::postgres::PgPoolOptions;
use sqlx08::{PgPool, Postgres, Transaction};
use tokio::sync::{OnceCell, oneshot};
use tokio::task::JoinHandle;
use uuid::Uuid;
use webhooksmith::WebhookEngine;

use super::{Contender, PRODUCER, PRODUCER_CONNECTIONS, Setup};
use crate::clock::now_ns;
use crate::load::{Item, Load};
use crate::post::{SECRET, url};

const WORKER_CONNECTIONS: u32 = 20;
/// The pause after an empty poll.
const POLL: Duration = Duration::from_millis(1);
/// A dead worker's rows are reclaimed this long after the request timeout.
const STUCK: Duration = Duration::from_secs(1);

pub(crate) struct Webhooksmith {
    setup: Setup,
    batch: i64,
    producer: WebhookEngine,
    /// Indexed by endpoint number.
    endpoints: OnceCell<Vec<Uuid>>,
    worker: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Webhooksmith {
    async fn engine(setup: &Setup, batch: i64, pool: PgPool) -> Result<WebhookEngine> {
        let builder = WebhookEngine::builder().pool(pool).batch_size(batch).poll_interval(POLL).allow_insecure_urls();
        Ok(builder.http_timeout(setup.deadline()).stuck_timeout(setup.deadline() + STUCK).build().await?)
    }

    async fn put(&self, item: Item, payload: &str, transaction: &mut Transaction<'_, Postgres>) -> Result<()> {
        let endpoints = self.endpoints.get_or_try_init(|| self.registered()).await?;
        let endpoint = *endpoints.get(usize::from(item.endpoint)).context("an endpoint that is not registered")?;
        self.producer.send_in_tx("deliver", serde_json::from_str(payload)?, endpoint, transaction).await?;
        Ok(())
    }

    async fn registered(&self) -> Result<Vec<Uuid>> {
        let endpoints = self.producer.list_endpoints().await?;
        let of = |number| {
            let url = url(number, self.setup.port);
            endpoints.iter().find(|endpoint| endpoint.url == url).map(|endpoint| endpoint.id)
        };
        (0..self.setup.endpoints).map(|number| of(number).context("an endpoint is missing")).collect()
    }
}

impl Contender for Webhooksmith {
    type Variant = usize;

    async fn open(setup: Setup, variant: usize) -> Result<Self> {
        let batch = i64::try_from(variant)?;
        let options = setup.sqlx08(PRODUCER);
        let pool = PgPoolOptions::new().max_connections(PRODUCER_CONNECTIONS).connect_lazy_with(options);
        let producer = Self::engine(&setup, batch, pool).await?;
        Ok(Self { setup, batch, producer, endpoints: OnceCell::new(), worker: None })
    }

    async fn prepare(&self) -> Result<()> {
        self.producer.migrate().await?;
        for number in 0..self.setup.endpoints {
            self.producer.register(&url(number, self.setup.port), SECRET).await?;
        }
        Ok(())
    }

    async fn fill(&self, load: Load) -> Result<()> {
        let items: Vec<Item> = load.items().collect();
        for batch in items.chunks(1000) {
            let mut transaction = self.producer.pool().begin().await?;
            for item in batch {
                self.put(*item, &item.payload(now_ns(), load.payload_bytes), &mut transaction).await?;
            }
            transaction.commit().await?;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        let options = self.setup.sqlx08("worker");
        let pool = PgPoolOptions::new().max_connections(WORKER_CONNECTIONS).connect_with(options).await?;
        let engine = Self::engine(&self.setup, self.batch, pool).await?;
        let (stop, stopped) = oneshot::channel();
        let run = async move {
            engine
                .run_graceful(async {
                    // Dropping the sender also stops the worker.
                    let _ = stopped.await;
                })
                .await;
        };
        self.worker = Some((stop, tokio::spawn(run)));
        Ok(())
    }

    async fn enqueue(&self, item: Item, payload: String) -> Result<()> {
        let mut transaction = self.producer.pool().begin().await?;
        self.put(item, &payload, &mut transaction).await?;
        Ok(transaction.commit().await?)
    }

    async fn pending(&self) -> Result<bool> {
        let sql = "SELECT EXISTS (SELECT FROM webhook_events WHERE status NOT IN ('delivered', 'dead'))";
        Ok(sqlx08::query_scalar(sql).fetch_one(self.producer.pool()).await?)
    }

    async fn stop(&mut self) -> Result<()> {
        let (stop, worker) = self.worker.take().context("the worker was not started")?;
        // The worker may have exited already.
        let _ = stop.send(());
        Ok(worker.await?)
    }
}
