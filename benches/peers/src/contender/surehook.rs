//! surehook's producers, which call its SQL functions. [`crate::child`] runs the binary's `migrate` and `worker`.

use anyhow::{Result, bail};
use deadpool_postgres::Pool;

use super::{Contender, Setup};
use crate::clock::now_ns;
use crate::load::{Item, Load};
use crate::post;

/// Events per call when a backlog is created.
const BATCH: usize = 1000;

/// The function that producers call.
#[derive(Clone, Copy)]
pub(crate) enum Api {
    Publish,
    Enqueue,
}

pub(crate) struct Surehook {
    setup: Setup,
    api: Api,
    producer: Pool,
}

impl Contender for Surehook {
    type Variant = Api;

    async fn open(setup: Setup, api: Api) -> Result<Self> {
        Ok(Self { producer: setup.producer_pool()?, setup, api })
    }

    /// Creates one endpoint per receiver address, each with its own event type.
    async fn prepare(&self) -> Result<()> {
        let sql = "INSERT INTO endpoints (name, event_types, url, secret, timeout_ms, allow_private)
                   VALUES ($1::text, ARRAY[$1::text], $2, $3, $4, true)";
        let (client, timeout_ms) = (self.producer.get().await?, i32::try_from(self.setup.timeout_ms)?);
        for endpoint in 0..self.setup.endpoints {
            let url = post::url(endpoint, self.setup.port);
            client.execute(sql, &[&format!("endpoint-{endpoint}"), &url, &post::SECRET, &timeout_ms]).await?;
        }
        Ok(())
    }

    async fn fill(&self, load: Load) -> Result<()> {
        let sql = match self.api {
            Api::Publish => {
                "SELECT count(outbox_publish(t, a, p::jsonb)) FROM unnest($1::text[], $2::text[], $3::text[]) AS e (t, a, p)"
            }
            Api::Enqueue => {
                "SELECT count(*) FROM outbox_enqueue_many($1, $2, ARRAY(SELECT convert_to(unnest($3::text[]), 'UTF8')))"
            }
        };
        let items: Vec<Item> = load.items().collect();
        let client = self.producer.get().await?;
        for batch in items.chunks(BATCH) {
            let (types, aggregates): (Vec<_>, Vec<_>) = batch.iter().copied().map(address).unzip();
            let payloads: Vec<String> = batch.iter().map(|item| item.payload(now_ns(), load.payload_bytes)).collect();
            client.execute(sql, &[&types, &aggregates, &payloads]).await?;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        bail!("the worker is a process of the surehook binary")
    }

    async fn enqueue(&self, item: Item, payload: String) -> Result<u64> {
        let sql = match self.api {
            Api::Publish => "SELECT outbox_publish($1, $2, $3::text::jsonb)",
            Api::Enqueue => "SELECT outbox_enqueue($1, $2, convert_to($3, 'UTF8'))",
        };
        let (event_type, aggregate_id) = address(item);
        let mut client = self.producer.get().await?;
        let transaction = client.transaction().await?;
        let statement = transaction.prepare_cached(sql).await?;
        transaction.execute(&statement, &[&event_type, &aggregate_id, &payload]).await?;
        let commit_ns = now_ns();
        transaction.commit().await?;
        Ok(commit_ns)
    }

    async fn pending(&self) -> Result<bool> {
        let sql = "SELECT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)";
        Ok(self.producer.get().await?.query_one(sql, &[]).await?.get(0))
    }
}

/// The event type and the aggregate.
fn address(item: Item) -> (String, String) {
    (format!("endpoint-{}", item.endpoint), format!("lane-{}", item.lane))
}
