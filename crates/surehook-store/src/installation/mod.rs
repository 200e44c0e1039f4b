//! The state of the installation as a whole.
//!
//! This file shows whether a database holds an installation, and whether that can deliver. A server takes one of the
//! `leases` of the `storages`, and records its `self_checks`. `rewinds` notices a database that was restored, and
//! `clock` corrects stored times after the database's clock was set back.

pub mod clock;
pub mod leases;
pub mod rewinds;
pub mod self_checks;
pub mod storages;
pub mod workers;

use std::collections::{HashMap, HashSet};

use surehook_runtime::postgres::pause::{self, PauseState};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use tokio_postgres::error::SqlState;
use uuid::Uuid;

/// The names of the applied migrations, by component.
pub async fn applied_migrations(database: &Database) -> Result<HashMap<String, HashSet<String>>, DatabaseError> {
    statement!(LIST_APPLIED_MIGRATIONS = "SELECT component, name FROM surehook_migrations");
    let mut applied: HashMap<String, HashSet<String>> = HashMap::new();
    for row in database.session().await?.fetch_all(&LIST_APPLIED_MIGRATIONS, &[]).await? {
        applied.entry(row.try_get("component")?).or_default().insert(row.try_get("name")?);
    }
    Ok(applied)
}

/// Takes a table that the database's format does not have yet for an empty one. A backup reads every format.
pub fn empty_if_undefined<T: Default>(read: Result<T, DatabaseError>) -> Result<T, DatabaseError> {
    match read {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(T::default()),
        read => read,
    }
}

pub async fn id(database: &Database) -> Result<Uuid, DatabaseError> {
    statement!(READ_ID = "SELECT installation_id FROM surehook_installation");
    database.session().await?.fetch_value(&READ_ID, &[]).await
}

/// Whether the installation must contact nobody, because it is paused, or may be a copy that has not been resumed.
pub async fn is_paused(database: &Database) -> Result<bool, DatabaseError> {
    Ok(pause::stored_state(database).await? != PauseState::Sending)
}

/// Pauses the installation, and marks it as a copy of its own.
pub async fn pause(database: &Database) -> Result<(), DatabaseError> {
    statement!(
        PAUSE_INSTALLATION = "
        UPDATE surehook_installation SET is_paused = true, pause_id = gen_random_uuid(), resumed_at = NULL"
    );
    database.session().await?.run(&PAUSE_INSTALLATION, &[]).await.map(drop)
}

/// Ends the pause, also for running processes whose database was replaced by this one.
pub async fn resume(database: &Database) -> Result<(), DatabaseError> {
    statement!(RESUME_INSTALLATION = "UPDATE surehook_installation SET is_paused = false, resumed_at = now()");
    database.session().await?.run(&RESUME_INSTALLATION, &[]).await.map(drop)
}

/// Removes the pause that a backup has brought along. Running processes that are paused stay so.
pub async fn clear_pause(database: &Database) -> Result<(), DatabaseError> {
    statement!(CLEAR_PAUSE = "UPDATE surehook_installation SET is_paused = false");
    database.session().await?.run(&CLEAR_PAUSE, &[]).await.map(drop)
}

/// A storage that has repositories but no running server.
pub struct UnservedStorage {
    pub storage_id: Uuid,
    pub node: String,
    /// The name of one of its repositories.
    pub example: String,
    pub repositories: i64,
}

/// The storages whose server has been silent for two minutes, or that never had one although another storage has.
pub async fn unserved_storages(database: &Database) -> Result<Vec<UnservedStorage>, DatabaseError> {
    // Only `serve` sets public_url.
    statement!(
        LIST_UNSERVED_STORAGES = "
        SELECT storage_id, s.node, min(r.name) AS example, count(*) AS repositories
          FROM storages AS s JOIN repositories AS r USING (storage_id) LEFT JOIN storage_leases AS l USING (storage_id)
         WHERE r.state = 'active' AND (l.expires_at < now() - interval '2 minutes'
               OR s.public_url IS NULL AND EXISTS (SELECT FROM storages WHERE public_url IS NOT NULL))
         GROUP BY storage_id, s.node ORDER BY s.node"
    );
    let rows = database.session().await?.fetch_all(&LIST_UNSERVED_STORAGES, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => UnservedStorage { storage_id, node, example, repositories }))).collect()
}

/// Whether the server flushes to disk. No session can override this setting.
pub async fn has_fsync(database: &Database) -> Result<bool, DatabaseError> {
    statement!(CHECK_FSYNC = "SELECT current_setting('fsync')::boolean");
    database.session().await?.fetch_value(&CHECK_FSYNC, &[]).await
}

/// Makes earlier asynchronous commits durable, by committing a write that changes no value.
pub async fn flush_commits(database: &Database) -> Result<(), DatabaseError> {
    statement!(FLUSH_COMMITS = "UPDATE surehook_migrations SET applied_at = applied_at");
    database.session().await?.run_batch(&FLUSH_COMMITS).await
}
