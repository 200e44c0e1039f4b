//! The high-level API, which composes the other modules. The crate root exports it.

mod builder;
mod endpoint;
mod error;
mod event;
pub(crate) mod worker;

use crate::store::endpoints::owned_scopes;
use crate::store::lanes;
use surehook_runtime::{Database, migrate};
use uuid::Uuid;

pub use self::builder::OutboxBuilder;
pub use self::endpoint::EndpointBuilder;
pub use self::error::Error;
pub use self::event::{Event, TransactionRef, publish};
pub use self::worker::{WorkerBuilder, WorkerHandle};
use crate::model::endpoint_url::SUBSCRIBER_SCHEME;
use crate::store::installation::access;
use crate::store::installation::migrate::OUTBOX;

/// An outbox in a PostgreSQL database. Clones share its connection pool.
///
/// The [crate documentation](crate) has a complete example.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outbox {
    database: Database,
}

impl Outbox {
    /// Connects with the default options of [`Self::builder`].
    pub async fn connect(url: &str) -> Result<Self, Error> {
        Self::builder(url).connect().await
    }

    /// Configures a connection. `url` is a libpq URL or keyword/value string. As in psql, missing parts come from `PG*`
    /// variables and `~/.pgpass`.
    pub fn builder(url: &str) -> OutboxBuilder {
        OutboxBuilder::new(url)
    }

    /// Creates or upgrades the outbox's tables in one transaction. Every process may call it at every start.
    pub async fn migrate(&self) -> Result<(), Error> {
        if migrate::migrate(&self.database, "outbox", OUTBOX).await? != migrate::Migrated::UpToDate {
            for notice in access::access_notices(&self.database).await? {
                tracing::warn!("{notice}");
            }
            for warning in owned_scopes::upgrade_warnings(&self.database.session().await?).await? {
                tracing::warn!("{warning}");
            }
        }
        Ok(())
    }

    /// Configures the endpoint `name`, which receives events as signed POST requests to `url`.
    pub fn endpoint(&self, name: impl Into<String>, url: impl Into<String>) -> EndpointBuilder {
        EndpointBuilder::new(self.database.clone(), name.into(), url.into())
    }

    /// Configures an endpoint that receives events through the [handler](WorkerBuilder::handler) of the same name.
    /// Each event goes to one of the workers that have the handler, and waits if there is none.
    pub fn subscriber(&self, name: &str) -> EndpointBuilder {
        self.endpoint(name, format!("{SUBSCRIBER_SCHEME}{name}"))
    }

    /// Configures a worker. Any number of workers, in any number of processes, can share an outbox.
    pub fn worker(&self) -> WorkerBuilder {
        WorkerBuilder::new(self.database.clone(), Default::default(), Default::default())
    }

    /// Like [`publish`], but finds the outbox in its [schema](OutboxBuilder::schema), whatever the transaction's search
    /// path is. The transaction must be in the same database.
    pub async fn publish<'a>(&self, transaction: impl Into<TransactionRef<'a>>, event: &Event) -> Result<Uuid, Error> {
        transaction.into().publish(self.database.settings().schema(), event).await
    }

    /// The number of unfinished deliveries, plus committed events that no worker has picked up yet. Dead letters do not
    /// count.
    pub async fn pending(&self) -> Result<u64, Error> {
        Ok(lanes::count_pending(&self.database.session().await?).await?.unsigned_abs())
    }

    /// The connection pool, for your own transactions.
    pub fn database(&self) -> &Database {
        &self.database
    }

    /// Closes the connections of this outbox and its clones. Stop its workers first.
    pub async fn close(&self) {
        self.database.close().await;
    }
}
