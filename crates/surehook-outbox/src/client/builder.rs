//! The connection options of an [`Outbox`].

use std::path::PathBuf;

use secrecy::{ExposeSecret as _, SecretString};
use surehook_runtime::{ConnectionSettings, Database, DatabaseError, MasterKeys, Pooler, Schema};

use super::{Error, Outbox};

const APPLICATION_NAME: &str = "surehook-outbox";
const POOL_SIZE_DEFAULT: usize = 4;
/// Detecting an undeclared pooler takes two connections, and retention occupies one for a whole run.
const POOL_SIZE_MIN: usize = 2;

/// Connection options, created by [`Outbox::builder`].
#[derive(Clone, Debug)]
#[must_use = "call `connect` to open the outbox"]
#[non_exhaustive]
pub struct OutboxBuilder {
    url: SecretString,
    schema: Option<String>,
    pooler: Pooler,
    pool_size: usize,
    master_key_file: Option<PathBuf>,
    trust_new_addresses: bool,
}

impl OutboxBuilder {
    pub(super) fn new(url: &str) -> Self {
        Self {
            url: url.into(),
            schema: None,
            pooler: Pooler::None,
            pool_size: POOL_SIZE_DEFAULT,
            master_key_file: None,
            trust_new_addresses: false,
        }
    }

    /// Keeps the outbox in this schema, which [`Outbox::migrate`] creates. It becomes the search path of the outbox's own
    /// connections. Default: the server's search path.
    pub fn schema(self, name: impl Into<String>) -> Self {
        Self { schema: Some(name.into()), ..self }
    }

    /// Declares a connection pooler. PgBouncer in transaction mode needs [`Pooler::Transaction`].
    pub fn pooler(self, pooler: Pooler) -> Self {
        Self { pooler, ..self }
    }

    /// The size of the general connection pool, at least 2. Default: 4. A worker opens up to seven more connections.
    pub fn pool_size(self, pool_size: usize) -> Self {
        Self { pool_size, ..self }
    }

    /// Reads the key file for a database that `surehook key encrypt` has encrypted. Publishing needs no key.
    pub fn master_key_file(self, path: impl Into<PathBuf>) -> Self {
        Self { master_key_file: Some(path.into()), ..self }
    }

    /// Lets a worker send at a new address of a newly started PostgreSQL, for a host that changes the database's URL
    /// during maintenance. It then also sends from a physical clone. Default: it waits for `SELECT outbox_accept_copy()`.
    pub fn trust_new_addresses(self, trust_new_addresses: bool) -> Self {
        Self { trust_new_addresses, ..self }
    }

    /// Connects. Fails if an option is invalid, the server is unavailable, or an undeclared transaction pooler is detected.
    pub async fn connect(self) -> Result<Outbox, Error> {
        if self.pool_size < POOL_SIZE_MIN {
            return Err(Error::invalid("pool_size", format!("must be at least {POOL_SIZE_MIN}")));
        }
        let mut settings =
            ConnectionSettings::with_environment(self.url.expose_secret()).map_err(DatabaseError::from)?;
        if let Some(name) = self.schema {
            settings = settings.in_schema(name.parse::<Schema>().map_err(|error| Error::invalid("schema", error))?);
        }
        if let Some(path) = self.master_key_file {
            let keys = MasterKeys::read(path).map_err(|error| Error::invalid("master_key_file", error))?;
            settings = settings.with_master_keys(keys);
        }
        let settings = settings.trusting_new_addresses(self.trust_new_addresses);
        let database = Database::connect_with(self.pooler, settings, APPLICATION_NAME, self.pool_size)?;
        database.refuse_unknown_pooler().await?;
        // The pool is lazy, and the check above is skipped behind a declared pooler.
        database.major_version().await?;
        Ok(Outbox { database })
    }
}
