//! Connects to the database that the global options select, and migrates it.

use std::path::PathBuf;

use surehook_outbox::error_chain;
use surehook_outbox::store::ConnectionSettings;
use surehook_outbox::store::migrate::{Component, Migrated, migrate_all, was_applied};
use surehook_outbox::worker::notifications;
use surehook_outbox::{Database, Pooler, Sessions};

use super::installation::{IfMissing, refuse_forgotten_schema};
use super::{CliError, Globals};
use crate::app::App;
use crate::config::file::DatabaseConfig;
use crate::postgres::{Embedded, Role};
use crate::receiver::store::INBOX;
use crate::store;

/// A command's database connection.
#[derive(Debug)]
pub struct Connected {
    /// The pool.
    pub database: Database,
    /// The connection string.
    pub url: String,
    pub(super) migrated: Migrated,
    embedded: Option<Embedded>,
}

/// The pool size of a short command.
const SESSIONS_MAX: usize = 3;

/// Connects to the selected database and applies pending migrations.
pub async fn connect(globals: &Globals) -> Result<Connected, CliError> {
    open(globals, Role::Surehook, &DatabaseConfig::default(), SESSIONS_MAX.into(), IfMissing::Warn).await
}

/// Like [`connect`], but fails without creating anything where there is no installation.
pub(super) async fn connect_existing(globals: &Globals) -> Result<Connected, CliError> {
    open(globals, Role::Surehook, &DatabaseConfig::default(), SESSIONS_MAX.into(), IfMissing::Fail).await
}

/// Like [`connect`], for the receiver's tables. On the embedded server they are in the database `surehook_receive`.
pub async fn connect_receive(globals: &Globals) -> Result<Connected, CliError> {
    connect_with(globals, Role::Receive, &DatabaseConfig::default(), SESSIONS_MAX).await
}

/// Connects a process that runs a worker.
pub(super) async fn connect_service(globals: &Globals, config: &DatabaseConfig) -> Result<Connected, CliError> {
    connect_with(globals, Role::Surehook, config, Sessions::with_worker(config.sessions_max)).await
}

/// The connection pooler. The command line and the environment override the configuration file.
pub(super) fn pooler(globals: &Globals, config: &DatabaseConfig) -> Pooler {
    globals.pooler.unwrap_or(config.pooler).into()
}

/// Connects with the given pool size, creating the installation if needed.
pub(super) async fn connect_with(
    globals: &Globals,
    role: Role,
    config: &DatabaseConfig,
    sessions_max: impl Into<Sessions>,
) -> Result<Connected, CliError> {
    open(globals, role, config, sessions_max.into(), IfMissing::Create).await
}

/// Connects for the sake of the migrations alone.
pub(super) async fn connect_to_migrate(globals: &Globals, role: Role) -> Result<Connected, CliError> {
    connect_with(globals, role, &DatabaseConfig::default(), SESSIONS_MAX).await
}

/// Connects to an external database and changes nothing in it.
pub(super) async fn connect_unmigrated(globals: &Globals, url: &str, role: Role) -> Result<Database, CliError> {
    let database = external(globals, url, &DatabaseConfig::default(), SESSIONS_MAX.into())?;
    is_uninstalled(&database, role).await?;
    Ok(database)
}

/// Applies `--schema`.
pub(super) fn in_schema(globals: &Globals, settings: ConnectionSettings) -> ConnectionSettings {
    match &globals.schema {
        Some(schema) => settings.in_schema(schema.clone()),
        None => settings,
    }
}

fn external(globals: &Globals, url: &str, config: &DatabaseConfig, sessions: Sessions) -> Result<Database, CliError> {
    let settings = in_schema(globals, ConnectionSettings::with_environment(url)?);
    Ok(Database::connect_with(pooler(globals, config), settings, "surehook", sessions)?)
}

/// Whether migrating would create an installation. Fails where that looks like a mistake.
async fn is_uninstalled(database: &Database, role: Role) -> Result<bool, CliError> {
    let failed = |error| CliError::of_database(error, database.settings());
    database.refuse_unknown_pooler().await.map_err(failed)?;
    if was_applied(database).await.map_err(failed)? {
        return Ok(false);
    }
    refuse_forgotten_schema(database, role).await?;
    Ok(true)
}

async fn open(
    globals: &Globals,
    role: Role,
    config: &DatabaseConfig,
    sessions: Sessions,
    if_missing: IfMissing,
) -> Result<Connected, CliError> {
    let Some(url) = &globals.database_url else { return open_embedded(globals, role, sessions, if_missing).await };
    let database = external(globals, url, config, sessions)?;
    let failed = |error| CliError::of_database(error, database.settings());
    let is_new = is_uninstalled(&database, role).await?;
    if is_new && if_missing == IfMissing::Fail {
        if_missing.report(database.settings())?;
    }
    let migrated = migrate_all(&database, components(role)).await.map_err(failed)?;
    if is_new {
        if_missing.report(database.settings())?;
    }
    Ok(Connected { database, url: url.clone(), migrated, embedded: None })
}

async fn open_embedded(
    globals: &Globals,
    role: Role,
    sessions: Sessions,
    if_missing: IfMissing,
) -> Result<Connected, CliError> {
    let data = data_dir(globals);
    let data = std::path::absolute(&data).unwrap_or(data);
    let is_new = crate::postgres::is_absent(&data);
    if is_new {
        if_missing.report(&data.display())?;
    }
    let embedded = crate::postgres::open(&data, role).await.map_err(|error| {
        CliError::new(
            format!("Cannot use the embedded PostgreSQL server: {}.", error_chain(&error)),
            "Fix that, or use an external server with --database-url.",
        )
    })?;
    let url = embedded.url().to_owned();
    let opened = async {
        // PG* variables are meant for other servers, and this call ignores them.
        let settings = in_schema(globals, ConnectionSettings::parse(&url)?);
        let database = Database::connect_with(Pooler::None, settings, "surehook", sessions)?;
        if is_uninstalled(&database, role).await? && globals.schema.is_some() && if_missing == IfMissing::Fail {
            if_missing.report(database.settings())?;
        }
        let migrated = migrate_all(&database, components(role)).await?;
        // An earlier command with the same mistyped --data has left an empty cluster.
        if !is_new && role == Role::Surehook && store::installation::is_unused(&database).await? {
            if_missing.report(&data.display())?;
        }
        Ok::<_, CliError>((database, migrated))
    };
    let (database, migrated) = match opened.await {
        Ok(opened) => opened,
        Err(error) => {
            stop(&embedded).await;
            return Err(error);
        }
    };
    Ok(Connected { database, url, migrated, embedded: Some(embedded) })
}

/// A failure is only logged, because the next command adopts the server.
async fn stop(embedded: &Embedded) {
    if let Err(error) = embedded.stop().await {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot stop PostgreSQL");
    }
}

pub(super) fn components(role: Role) -> &'static [Component<'static>] {
    match role {
        Role::Surehook => store::COMPONENTS,
        Role::Receive => &[("inbox", INBOX)],
    }
}

/// The data directory.
pub(super) fn data_dir(globals: &Globals) -> PathBuf {
    globals.data.clone().unwrap_or_else(crate::config::default_data_dir)
}

impl Connected {
    /// A separate pool for the same database.
    pub(super) fn another(&self, sessions_max: usize) -> Result<Database, CliError> {
        Ok(Database::connect_with(self.database.pooler(), self.database.settings().clone(), "surehook", sessions_max)?)
    }

    /// Closes the pool, and stops the embedded server unless another process uses it.
    pub async fn close(self) {
        self.database.close().await;
        if let Some(embedded) = &self.embedded {
            stop(embedded).await;
        }
    }
}

/// Tells workers that a command has made something due. They would find it by themselves a moment later.
pub(super) async fn tell_workers(database: &Database) {
    if let Err(error) = notifications::tell(database).await {
        tracing::debug!(error = &error as &dyn std::error::Error, "workers could not be told");
    }
}

/// Runs use cases against the database that the options name.
pub(super) async fn with_app<T>(
    globals: &Globals,
    work: impl AsyncFnOnce(&App) -> Result<T, CliError>,
) -> Result<T, CliError> {
    with_database(globals, async |database| work(&App::new(database.clone())).await).await
}

/// Connects, does something, and closes whatever comes of it.
pub(super) async fn with_database<T>(
    globals: &Globals,
    work: impl AsyncFnOnce(&Database) -> Result<T, CliError>,
) -> Result<T, CliError> {
    with(connect(globals).await?, work).await
}

/// The same with the database of the receiver.
pub(super) async fn with_receive_database<T>(
    globals: &Globals,
    work: impl AsyncFnOnce(&Database) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let config = DatabaseConfig::default();
    with(open(globals, Role::Receive, &config, SESSIONS_MAX.into(), IfMissing::Warn).await?, work).await
}

async fn with<T>(
    connected: Connected,
    work: impl AsyncFnOnce(&Database) -> Result<T, CliError>,
) -> Result<T, CliError> {
    let result = work(&connected.database).await;
    connected.close().await;
    result
}
