//! The schema and the worker of release 0.1.0. Producers call its SQL functions through the current client.

use anyhow::{Context as _, Result};
use released_outbox::store::migrate::{OUTBOX, migrate};
use released_outbox::{Database, Wake, Worker, WorkerSettings};

use super::surehook::{Api, Surehook, WORKER_CONNECTIONS};
use super::{Contender, Setup};
use crate::load::{Item, Load};

pub(crate) struct Released {
    client: Surehook,
    database: Database,
    worker: Option<Worker>,
}

impl Contender for Released {
    type Variant = ();

    async fn open(setup: Setup, (): ()) -> Result<Self> {
        let database = Database::connect(&setup.database_url(), "worker", WORKER_CONNECTIONS)?;
        Ok(Self { client: Surehook::open(setup, Api::Enqueue).await?, database, worker: None })
    }

    async fn prepare(&self) -> Result<()> {
        migrate(&self.database, "outbox", OUTBOX).await?;
        self.client.add_endpoints().await
    }

    async fn fill(&self, load: Load) -> Result<()> {
        self.client.fill(load).await
    }

    async fn start(&mut self) -> Result<()> {
        self.worker = Some(Worker::start(self.database.clone(), WorkerSettings::default(), Wake::default()));
        Ok(())
    }

    async fn enqueue(&self, item: Item, payload: String) -> Result<()> {
        self.client.enqueue(item, payload).await
    }

    async fn pending(&self) -> Result<bool> {
        self.client.pending().await
    }

    async fn stop(&mut self) -> Result<()> {
        self.worker.take().context("the worker was not started")?.stop().await;
        Ok(())
    }
}
