//! surehook-outbox as an application embeds it, with the default worker settings.

use anyhow::{Context as _, Result};
use surehook_outbox::store::migrate::{OUTBOX, migrate};
use surehook_outbox::{Database, Event, NewEvent, Wake, Worker, WorkerSettings, enqueue, enqueue_many, publish};

use super::{Contender, PRODUCER, PRODUCER_CONNECTIONS, Setup};
use crate::clock::now_ns;
use crate::load::{Item, Load};
use crate::post;

pub(super) const WORKER_CONNECTIONS: usize = 8;

/// Events per call when a backlog is created.
const BATCH: usize = 1000;

/// The function that producers call.
#[derive(Clone, Copy)]
pub(crate) enum Api {
    Publish,
    Enqueue,
    /// `Wake::enqueue`, in the worker's process.
    Handover,
}

pub(crate) struct Surehook {
    setup: Setup,
    api: Api,
    database: Database,
    producer: Database,
    wake: Wake,
    worker: Option<Worker>,
}

impl Surehook {
    /// Creates one endpoint per receiver address, each with its own event type. Also works on the schema of 0.1.0.
    pub(super) async fn add_endpoints(&self) -> Result<()> {
        let sql = "INSERT INTO endpoints (name, event_types, url, secret, timeout_ms, allow_private)
                   VALUES ($1::text, ARRAY[$1::text], $2, $3, $4, true)";
        let (session, timeout_ms) = (self.producer.session().await?, i32::try_from(self.setup.timeout_ms)?);
        for endpoint in 0..self.setup.endpoints {
            let url = post::url(endpoint, self.setup.port);
            session.execute(sql, &[&name(endpoint), &url, &post::SECRET, &timeout_ms]).await?;
        }
        Ok(())
    }
}

impl Contender for Surehook {
    type Variant = Api;

    async fn open(setup: Setup, api: Api) -> Result<Self> {
        let database = Database::connect(&setup.database_url(), "worker", WORKER_CONNECTIONS)?;
        let producer = Database::connect(&setup.database_url(), PRODUCER, PRODUCER_CONNECTIONS as usize)?;
        Ok(Self { setup, api, database, producer, wake: Wake::default(), worker: None })
    }

    async fn prepare(&self) -> Result<()> {
        migrate(&self.database, "outbox", OUTBOX).await?;
        self.add_endpoints().await
    }

    async fn fill(&self, load: Load) -> Result<()> {
        let items: Vec<Item> = load.items().collect();
        let session = self.producer.session().await?;
        for batch in items.chunks(BATCH) {
            let owned: Vec<_> =
                batch.iter().map(|item| OwnedEvent::new(*item, item.payload(now_ns(), load.payload_bytes))).collect();
            let events: Vec<NewEvent<'_>> = owned.iter().map(OwnedEvent::borrowed).collect();
            enqueue_many(&session, &events, None, &[]).await?;
        }
        Ok(())
    }

    async fn start(&mut self) -> Result<()> {
        self.worker = Some(Worker::start(self.database.clone(), WorkerSettings::default(), self.wake.clone()));
        Ok(())
    }

    async fn enqueue(&self, item: Item, payload: String) -> Result<()> {
        let owned = OwnedEvent::new(item, payload);
        let mut session = self.producer.session().await?;
        let transaction = session.transaction().await?;
        let handover = match self.api {
            Api::Publish => publish(&transaction, &owned.into_event()).await.map(|_| None)?,
            Api::Enqueue => enqueue(&transaction, &owned.borrowed()).await.map(|_| None)?,
            Api::Handover => Some(self.wake.enqueue(&transaction, &owned.borrowed()).await?.1),
        };
        transaction.commit().await?;
        if let Some(handover) = handover {
            handover.committed();
        }
        Ok(())
    }

    async fn pending(&self) -> Result<bool> {
        let sql = "SELECT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)";
        Ok(self.producer.session().await?.query_one(sql, &[]).await?.get(0))
    }

    async fn stop(&mut self) -> Result<()> {
        self.worker.take().context("the worker was not started")?.stop().await;
        Ok(())
    }
}

struct OwnedEvent {
    event_type: String,
    aggregate_id: String,
    payload: String,
}

impl OwnedEvent {
    fn new(item: Item, payload: String) -> Self {
        Self { event_type: name(item.endpoint), aggregate_id: format!("lane-{}", item.lane), payload }
    }

    fn into_event(self) -> Event {
        Event::from_json(self.event_type, self.aggregate_id, self.payload)
    }

    fn borrowed(&self) -> NewEvent<'_> {
        NewEvent {
            event_type: &self.event_type,
            aggregate_id: &self.aggregate_id,
            payload: self.payload.as_bytes(),
            ..NewEvent::default()
        }
    }
}

fn name(endpoint: u16) -> String {
    format!("endpoint-{endpoint}")
}
