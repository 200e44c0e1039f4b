//! The baseline for producers: one INSERT into a table that has only a primary key, through the same client as surehook.

use anyhow::{Result, bail};
use surehook_outbox::Database;

use super::{Contender, PRODUCER, PRODUCER_CONNECTIONS, Setup};
use crate::load::{Item, Load};

const NO_WORKER: &str = "this contender has no worker; use it with the scenario `produce`";

pub(crate) struct Insert(Database);

impl Contender for Insert {
    type Variant = ();

    async fn open(setup: Setup, (): ()) -> Result<Self> {
        Ok(Self(Database::connect(&setup.database_url(), PRODUCER, PRODUCER_CONNECTIONS as usize)?))
    }

    async fn prepare(&self) -> Result<()> {
        let sql = "CREATE TABLE events (id bigserial PRIMARY KEY, event_type text, aggregate_id text, payload jsonb,
                                        created_at timestamptz DEFAULT now())";
        Ok(self.0.session().await?.batch_execute(sql).await?)
    }

    async fn fill(&self, _load: Load) -> Result<()> {
        bail!(NO_WORKER)
    }

    async fn start(&mut self) -> Result<()> {
        bail!(NO_WORKER)
    }

    async fn enqueue(&self, item: Item, payload: String) -> Result<()> {
        let sql = "INSERT INTO events (event_type, aggregate_id, payload) VALUES ($1, $2, $3::text::jsonb)";
        let mut session = self.0.session().await?;
        let transaction = session.transaction().await?;
        transaction.execute(sql, &[&item.endpoint.to_string(), &item.lane.to_string(), &payload]).await?;
        Ok(transaction.commit().await?)
    }

    async fn pending(&self) -> Result<bool> {
        bail!(NO_WORKER)
    }

    async fn stop(&mut self) -> Result<()> {
        bail!(NO_WORKER)
    }
}
