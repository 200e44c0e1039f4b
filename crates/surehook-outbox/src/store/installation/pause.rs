//! Notices that a running process's database was paused, resumed or replaced.
//!
//! A process that finds other data never writes a pause, because it may have reached the original by mistake.

use crate::model::pause::{PauseMemory, PauseReading, PauseState};
use crate::store::postgres::macros::read_row;
use crate::store::postgres::sql::{RunStatement as _, statement};
use crate::store::{Database, DatabaseError, Session};

/// Remembers the database's data as this pool's own, unless an earlier call has. Does nothing if `surehook_installation`
/// cannot be read: only a database that the binary has opened has that table.
pub async fn watch(database: &Database) -> Result<PauseState, DatabaseError> {
    let session = database.session().await?;
    statement!(IS_READABLE = "SELECT has_table_privilege(to_regclass('surehook_installation'), 'SELECT') IS TRUE");
    if !is_watched(database) && session.fetch_one(&IS_READABLE, &[]).await?.try_get::<_, bool>(0)? {
        let found = read(&session).await?;
        return Ok(database.pause_memory().lock().insert(PauseMemory::new(found)).state);
    }
    refresh(database, &session).await
}

/// Reads the state again, and logs a change. Fails while a restore has yet to fill the table.
pub async fn refresh(database: &Database, session: &Session) -> Result<PauseState, DatabaseError> {
    if !is_watched(database) {
        return Ok(PauseState::Sending);
    }
    let found = read(session).await?;
    if let Some(memory) = database.pause_memory().lock().as_mut() {
        let earlier = memory.state;
        memory.record(found);
        if memory.state != earlier
            && let Some(problem) = memory.state.problem()
        {
            tracing::warn!("{problem}");
        }
    }
    Ok(last_state(database))
}

/// The result of the last reading.
pub(crate) fn last_state(database: &Database) -> PauseState {
    database.pause_memory().lock().as_ref().map_or(PauseState::Sending, |memory| memory.state)
}

pub(crate) fn is_watched(database: &Database) -> bool {
    database.pause_memory().lock().is_some()
}

async fn read(session: &Session) -> Result<PauseReading, DatabaseError> {
    // The dump of an earlier release lacks the columns that are read through JSON.
    statement!(
        READ_PAUSE = "
        SELECT installation_id, is_paused, later.pause_id, later.resumed_at, later.created_at,
               clock_timestamp() AS read_at
          FROM surehook_installation AS i,
               jsonb_to_record(to_jsonb(i)) AS later (pause_id uuid, resumed_at timestamptz, created_at timestamptz)"
    );
    let row = session.fetch_one(&READ_PAUSE, &[]).await?;
    Ok(read_row!(row => PauseReading { installation_id, pause_id, is_paused, resumed_at, created_at, read_at }))
}
