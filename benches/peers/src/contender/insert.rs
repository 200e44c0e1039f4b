//! The baseline for producers: one INSERT into a table that has only a primary key, through the same client as surehook.

use anyhow::{Result, bail};
use deadpool_postgres::Pool;

use super::{Contender, Setup};
use crate::clock::now_ns;
use crate::load::{Item, Load};

const NO_WORKER: &str = "this contender has no worker; use it with the scenario `produce`";

pub(crate) struct Insert(Pool);

impl Contender for Insert {
    type Variant = ();

    async fn open(setup: Setup, (): ()) -> Result<Self> {
        Ok(Self(setup.producer_pool()?))
    }

    async fn prepare(&self) -> Result<()> {
        let sql = "CREATE TABLE events (id bigserial PRIMARY KEY, event_type text, aggregate_id text, payload jsonb,
                                        created_at timestamptz DEFAULT now())";
        Ok(self.0.get().await?.batch_execute(sql).await?)
    }

    async fn fill(&self, _load: Load) -> Result<()> {
        bail!(NO_WORKER)
    }

    async fn start(&mut self) -> Result<()> {
        bail!(NO_WORKER)
    }

    async fn enqueue(&self, item: Item, payload: String) -> Result<u64> {
        let sql = "INSERT INTO events (event_type, aggregate_id, payload) VALUES ($1, $2, $3::text::jsonb)";
        let mut client = self.0.get().await?;
        let transaction = client.transaction().await?;
        let statement = transaction.prepare_cached(sql).await?;
        transaction.execute(&statement, &[&item.endpoint.to_string(), &item.lane.to_string(), &payload]).await?;
        let commit_ns = now_ns();
        transaction.commit().await?;
        Ok(commit_ns)
    }

    async fn pending(&self) -> Result<bool> {
        bail!(NO_WORKER)
    }
}
