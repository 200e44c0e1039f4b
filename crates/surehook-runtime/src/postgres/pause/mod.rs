//! Notices that a process's database is a copy, or was paused, resumed or replaced.
//!
//! A process that finds other data never writes a pause, because it may have reached the original by mistake.

mod state;

use jiff::Timestamp;
use tokio_postgres::error::SqlState;

pub(crate) use self::state::PauseMemory;
use self::state::PauseReading;
pub use self::state::PauseState;
use crate::postgres::database::Database;
use crate::postgres::error::DatabaseError;
use crate::postgres::session::Session;
use crate::postgres::sql::RunStatement as _;
use crate::statement;

/// Whether this process may send. The first call remembers the database's data as this pool's own, and logs nothing.
pub async fn watch(database: &Database) -> Result<PauseState, DatabaseError> {
    let session = database.session().await?;
    if database.pause_memory().lock().is_some() {
        return refresh(database, &session).await;
    }
    let found = read(&session).await?;
    Ok(database.pause_memory().lock().get_or_insert_with(|| PauseMemory::new(found)).state)
}

/// Whether a new process could send.
pub async fn stored_state(database: &Database) -> Result<PauseState, DatabaseError> {
    Ok(read(&database.session().await?).await?.state())
}

/// Whether the data was copied from another database, and has not been accepted since. It may also be paused.
pub async fn is_copy(database: &Database) -> Result<bool, DatabaseError> {
    statement!(CHECK_COPY = "SELECT outbox_is_copy()");
    database.session().await?.fetch_value(&CHECK_COPY, &[]).await
}

/// Makes restored data a copy even if it does not show that, like a backup of 0.1.0, which has no identity.
pub async fn mark_as_copy(database: &Database) -> Result<(), DatabaseError> {
    statement!(MARK_AS_COPY = "UPDATE outbox_identity SET home = jsonb_build_object() WHERE NOT outbox_is_copy()");
    database.session().await?.run(&MARK_AS_COPY, &[]).await.map(drop)
}

/// Makes a copy the database that sends its data. Idempotent.
pub async fn accept_copy(database: &Database) -> Result<(), DatabaseError> {
    statement!(ACCEPT_COPY = "SELECT outbox_accept_copy()");
    database.session().await?.run(&ACCEPT_COPY, &[]).await.map(drop)
}

/// Reads the state again, and logs a change. Fails while a restore has yet to fill the tables.
pub async fn refresh(database: &Database, session: &Session) -> Result<PauseState, DatabaseError> {
    let found = read(session).await?;
    let mut memory = database.pause_memory().lock();
    let earlier = memory.as_ref().map(|memory| memory.state);
    let state = match memory.as_mut() {
        Some(memory) => memory.record(found),
        None => memory.insert(PauseMemory::new(found)).state,
    };
    if earlier != Some(state)
        && let Some(problem) = state.problem()
    {
        tracing::warn!("{problem}");
    }
    Ok(state)
}

/// The result of the last reading.
pub fn last_state(database: &Database) -> PauseState {
    database.pause_memory().lock().as_ref().map_or(PauseState::Sending, |memory| memory.state)
}

async fn read(session: &Session) -> Result<PauseReading, DatabaseError> {
    // Only a database that the binary has opened has `surehook_installation`.
    statement!(
        READ_HOME = "
        SELECT jsonb_hash_extended(home, 0) AS home_hash, outbox_is_copy() AS is_copy, clock_timestamp() AS read_at,
               has_table_privilege(to_regclass('surehook_installation'), 'SELECT') IS TRUE AS has_installation
          FROM outbox_identity"
    );
    // The library does not upgrade that table, which can therefore lack the columns that are read through JSON.
    statement!(
        READ_PAUSE = "
        SELECT installation_id, is_paused, later.pause_id, later.resumed_at, later.created_at
          FROM surehook_installation AS i,
               jsonb_to_record(to_jsonb(i)) AS later (pause_id uuid, resumed_at timestamptz, created_at timestamptz)"
    );

    let row = match session.fetch_one(&READ_HOME, &[]).await {
        // The dump of an earlier release has replaced the tables.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_COLUMN) => {
            statement!(READ_CLOCK = "SELECT clock_timestamp()");
            let read_at: Timestamp = session.fetch_value(&READ_CLOCK, &[]).await?;
            return Ok(PauseReading { is_copy: true, read_at, ..PauseReading::default() });
        }
        row => row?,
    };
    let mut found = PauseReading {
        home_hash: row.try_get("home_hash")?,
        is_copy: row.try_get("is_copy")?,
        read_at: row.try_get("read_at")?,
        ..PauseReading::default()
    };

    if row.try_get("has_installation")? {
        let row = session.fetch_one(&READ_PAUSE, &[]).await?;
        found.installation_id = row.try_get("installation_id")?;
        found.is_paused = row.try_get("is_paused")?;
        found.pause_id = row.try_get("pause_id")?;
        found.resumed_at = row.try_get("resumed_at")?;
        found.created_at = row.try_get("created_at")?;
    }
    Ok(found)
}
