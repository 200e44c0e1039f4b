//! The installation as a whole: its database, its data directories and their copies.
//!
//! At a start, `migrations` prepares the tables, and this file checks that the data directory belongs to that database.
//! It also pauses and resumes a copy. `disk_access` then gives use cases the repositories on disk.
//!
//! `backup/` writes and restores backups, `encryption` manages the master key, and `storages` lists and forgets data
//! directories. `export` and `apply` need every subject, so they are in [`crate::manifest`].

pub mod backup;
pub(crate) mod disk_access;
pub mod encryption;
pub mod migrations;
pub mod storages;

use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use surehook_capture::repository::hosted::{
    HostingError, STORAGE_DIRECTORY, Storage, forget_database, is_of_another_database,
};
use surehook_core::manual;
use surehook_outbox::store::lanes::workers;
use surehook_runtime::Database;
use surehook_runtime::postgres::pause::{self, PauseState};
use surehook_store::installation::workers::has_own_workers;
use surehook_store::installation::{self, rewinds};
use uuid::Uuid;

use super::{App, AppError, WithWarnings};

/// The result of accepting a database.
#[derive(Clone, Debug, Serialize)]
pub struct AcceptedDatabase {
    /// Whether the data directory was used with another database before.
    pub has_started_over: bool,
    /// The names of the repositories that the database had lost, and that no alert names any more.
    pub missing_repositories: Vec<String>,
}

/// The result of pausing or resuming an installation.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct PauseChange {
    pub was_paused: bool,
}

/// Fails if the data directory was used with another database than this one, which has no tables yet.
pub async fn require_unused_directory(database: &Database, data: &Path) -> Result<(), AppError> {
    refuse_if(is_of_another_database(&data.join(STORAGE_DIRECTORY), None).await?, database, data)
}

/// Fails if the data directory was used with another database than this one.
pub async fn require_own_database(database: &Database, data: &Path) -> Result<(), AppError> {
    refuse_if(is_of_another_database(&data.join(STORAGE_DIRECTORY), Some(database)).await?, database, data)
}

fn refuse_if(is_foreign: bool, database: &Database, data: &Path) -> Result<(), AppError> {
    if !is_foreign {
        return Ok(());
    }
    let message = format!(
        "The data directory {} belongs to an installation that is not in {}. That database is empty or another one, so \
         the repositories would send no webhooks.",
        data.display(),
        database.settings()
    );
    Err(AppError::conflict(message).hint(format!(
        "Check --database-url, --schema and --data. If the database was lost, restore it; see {}. To start over with \
         this database: surehook storage accept-database",
        manual::page("docs/guides/backups.md#after-a-lost-database")
    )))
}

/// Accepts the database as it is: as the new one of this data directory, and with whatever it has lost. Idempotent.
pub async fn accept_database(app: &App) -> Result<WithWarnings<AcceptedDatabase>, AppError> {
    let database = &app.database;
    let root = app.storage_root()?;
    let has_started_over = is_of_another_database(&root, Some(database)).await?;
    let missing = rewinds::unsettled(database).await?.unwrap_or_default();
    let change = async {
        if let Some(data) = root.parent().filter(|_| has_started_over) {
            forget_database(&root).await?;
            let storage = Storage::open(data, database).await?;
            storage.check().map_err(HostingError::InDoubt)?;
            storage.compare_with_database().await?;
        }
        Ok::<_, AppError>(rewinds::settle_all(database).await?)
    };
    let details = json!({ "has_started_over": has_started_over });
    app.audited("storage.accept_database", root.display(), details, change).await?;
    let mut warnings = Vec::new();
    if has_started_over {
        let root = root.display();
        warnings.push(format!("the repositories in {root} are not served; move them away to reuse their names").into());
    }
    let missing_repositories = missing.into_iter().map(|repository| repository.name).collect();
    Ok(WithWarnings { value: AcceptedDatabase { has_started_over, missing_repositories }, warnings })
}

/// Whether the installation must contact nobody, because it is paused, or may be a copy that has not been resumed.
pub async fn is_paused(database: &Database) -> Result<bool, AppError> {
    Ok(installation::is_paused(database).await?)
}

/// Whether this process may send, given what it has seen of the database since it started.
pub async fn pause_state(database: &Database) -> Result<PauseState, AppError> {
    Ok(pause::watch(database).await?)
}

/// Pauses a copy of a database that another tool has restored. Idempotent, and takes a few seconds.
///
/// A worker that is delivering suggests that this database is the original, and may be one that ignores the pause.
pub async fn pause(app: &App) -> Result<PauseChange, AppError> {
    let database = &app.database;
    let was_paused = pause::stored_state(database).await? == PauseState::Paused;
    if has_delivering_worker(database).await? {
        let result = if was_paused { "and can send despite the pause" } else { "so it was not paused" };
        return Err(AppError::conflict(format!("A worker is running on {}, {result}.", database.settings()))
            .hint("Check that this database is the copy. If it is, stop its servers and workers, and try again."));
    }
    surehook_store::repositories::recapture::begin(database).await?;
    app.audited("installation.pause", "installation", json!({}), installation::pause(database)).await?;
    Ok(PauseChange { was_paused })
}

/// Lets a paused installation, a copy, or a database at a new address send. Running servers and workers notice it by
/// themselves. Idempotent.
pub async fn resume(app: &App) -> Result<PauseChange, AppError> {
    let database = &app.database;
    let state = pause::stored_state(database).await?;
    let change = async {
        // A copy may be older than the repositories. A pause has already made them wait for a capture. A new address
        // counts as a failover.
        if state == PauseState::Copy {
            surehook_store::repositories::recapture::begin(database).await?;
        }
        pause::accept_copy(database).await?;
        installation::resume(database).await
    };
    app.audited("installation.resume", "installation", json!({}), change).await?;
    let was_paused = state == PauseState::Paused;
    Ok(PauseChange { was_paused })
}

/// Watches the heartbeats, without which no worker sends. One reading proves nothing: a fresh copy has the heartbeats
/// of the original's workers, and has yet to get those of its own.
pub(crate) async fn has_delivering_worker(database: &Database) -> Result<bool, AppError> {
    /// A worker stops sending this long after its last heartbeat.
    const ROUND: Duration = Duration::from_secs(3);
    /// Enough for the last heartbeat of a killed worker to expire.
    const ROUNDS_MAX: usize = 6;
    let session = database.session().await?;
    let earlier = workers::others(&session, Uuid::nil()).await?;
    for _ in 0..ROUNDS_MAX {
        tokio::time::sleep(ROUND).await;
        if workers::others(&session, Uuid::nil()).await?.iter().any(|beat| !earlier.contains(beat)) {
            return Ok(true);
        }
        // A worker of the original may only have stalled.
        if !has_own_workers(&session).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A copy shares its imported and watched repositories, and its remotes, with the original installation.
pub(super) async fn require_resumed(database: &Database) -> Result<(), AppError> {
    if is_paused(database).await? {
        return Err(AppError::conflict(
            "This installation is a copy that has not been resumed, or is at a new address, and changes no repository.",
        )
        .hint("If it is to replace the original one, run: surehook restore --resume"));
    }
    Ok(())
}

/// Fails if the database allows too few connections for a process with a worker.
pub async fn require_connections(database: &Database) -> Result<(), AppError> {
    /// The heartbeat and the watchdog keep one each, and some work needs two at a time.
    const CONNECTIONS_MIN: i32 = 4;
    // Behind a pooler, the process's connections share those of the server. A role may also be unable to read the limit.
    let is_direct = database.pooler() == surehook_runtime::Pooler::None;
    match surehook_store::alerts::capacity::connection_limit(database).await {
        Ok(Some(limit)) if is_direct && limit < CONNECTIONS_MIN => {
            let message = format!("PostgreSQL allows {limit} connections, but a worker needs {CONNECTIONS_MIN}.");
            Err(AppError::unavailable(message).hint("Raise the CONNECTION LIMIT of the role and of the database."))
        }
        _ => Ok(()),
    }
}
