//! Notices that a process's database is a copy or a clone, or was paused, resumed or replaced.
//!
//! A process that finds other data never writes a pause, because it may have reached the original by mistake.

mod addresses;
mod state;

use jiff::Timestamp;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use self::addresses::{AddressRecord, AddressStatus};
pub(crate) use self::state::PauseMemory;
use self::state::PauseReading;
pub use self::state::PauseState;
use crate::postgres::database::Database;
use crate::postgres::error::DatabaseError;
use crate::postgres::session::Session;
use crate::postgres::sql::RunStatement as _;
use crate::{read_row, statement};

/// Beyond this many addresses, the database forgets the one that was recorded longest ago.
const ADDRESSES_MAX: i32 = 32;

/// Whether this process may send. The first call remembers the database's data as this pool's own, and logs nothing.
/// Later ones log a change.
pub async fn watch(database: &Database) -> Result<PauseState, DatabaseError> {
    let found = read(database, &database.session().await?).await?;
    database.pause_memory().lock().get_or_insert_with(|| PauseMemory::new(found));
    Ok(remember(database, found))
}

/// Whether a new process with the same address could send.
pub async fn stored_state(database: &Database) -> Result<PauseState, DatabaseError> {
    Ok(read(database, &database.session().await?).await?.state())
}

/// Makes restored data a copy even if it does not show that, like a backup of 0.1.0, which has no identity.
pub async fn mark_as_copy(database: &Database) -> Result<(), DatabaseError> {
    statement!(MARK_AS_COPY = "UPDATE outbox_identity SET home = jsonb_build_object() WHERE NOT outbox_is_copy()");
    database.session().await?.run(&MARK_AS_COPY, &[]).await.map(drop)
}

/// Makes a copy, or a database at a new address, the one that sends its data. Idempotent.
pub async fn accept_copy(database: &Database) -> Result<(), DatabaseError> {
    statement!(ACCEPT_COPY = "SELECT outbox_accept_copy()");
    database.session().await?.run(&ACCEPT_COPY, &[]).await.map(drop)
}

/// Like [`watch`], for a server or worker: if it may send, the database also records its address. Fails while a restore
/// has yet to fill the tables.
pub async fn refresh(database: &Database, session: &Session) -> Result<PauseState, DatabaseError> {
    let found = read(database, session).await?;
    let state = remember(database, found);
    if state == PauseState::Sending && found.address == AddressStatus::Unrecorded {
        // The process may send without that, and the next call tries again.
        if let Err(error) = record_addresses(database, session, found.server).await {
            tracing::debug!(%error, "cannot record the database's address");
        }
    }
    Ok(state)
}

/// The result of the last reading.
pub fn last_state(database: &Database) -> PauseState {
    database.pause_memory().lock().as_ref().map_or(PauseState::Sending, |memory| memory.state)
}

/// The same for all processes with the same address, of which it reveals nothing.
pub fn address_id(database: &Database) -> Uuid {
    let mut addresses = database.settings().addresses();
    addresses.sort();
    Uuid::new_v5(&Uuid::NAMESPACE_URL, addresses.join(",").as_bytes())
}

/// Returns the new state, and logs a change.
fn remember(database: &Database, found: PauseReading) -> PauseState {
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
    state
}

/// `server` is when the PostgreSQL of the reading started. A pooler may have switched to another one since.
async fn record_addresses(database: &Database, session: &Session, server: Timestamp) -> Result<(), DatabaseError> {
    statement!(
        RECORD_ADDRESSES = "
        UPDATE outbox_identity
           SET addresses = ($1::text[] || ARRAY(SELECT a FROM unnest(addresses) AS a WHERE a <> ALL ($1::text[])))[:$2],
               server_start = extract(epoch FROM pg_postmaster_start_time())
         WHERE pg_postmaster_start_time() = $3"
    );
    session.run(&RECORD_ADDRESSES, &[&database.settings().addresses(), &ADDRESSES_MAX, &server]).await.map(drop)
}

async fn read(database: &Database, session: &Session) -> Result<PauseReading, DatabaseError> {
    // Only a database that the binary has opened has that table.
    const HAS_INSTALLATION: &str = "has_table_privilege(to_regclass('surehook_installation'), 'SELECT') IS TRUE";
    // The dump of 0.12.0 lacks the columns that are read through JSON.
    statement!(
        READ_HOME = "
        SELECT jsonb_hash_extended(home, 0) AS home_hash, outbox_is_copy() AS is_copy,
               coalesce(later.addresses, '{}') AS addresses,
               (later.server_start = extract(epoch FROM pg_postmaster_start_time())) IS TRUE AS is_server_known,
               pg_postmaster_start_time() AS server, clock_timestamp() AS read_at, {HAS_INSTALLATION} AS has_installation
          FROM outbox_identity AS i, jsonb_to_record(to_jsonb(i)) AS later (addresses text[], server_start numeric)",
        HAS_INSTALLATION
    );
    statement!(READ_WITHOUT_HOME = "SELECT clock_timestamp(), {HAS_INSTALLATION}", HAS_INSTALLATION);
    // The library does not upgrade that table, which can therefore lack the columns that are read through JSON.
    statement!(
        READ_PAUSE = "
        SELECT installation_id, is_paused, later.pause_id, later.resumed_at, later.created_at
          FROM surehook_installation AS i,
               jsonb_to_record(to_jsonb(i)) AS later (pause_id uuid, resumed_at timestamptz, created_at timestamptz)"
    );

    let mut found = PauseReading::default();
    let has_installation: bool = match session.fetch_one(&READ_HOME, &[]).await {
        // The dump of a still earlier release has replaced the tables.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_COLUMN) => {
            let row = session.fetch_one(&READ_WITHOUT_HOME, &[]).await?;
            found.is_copy = true;
            found.read_at = row.try_get(0)?;
            row.try_get(1)?
        }
        row => {
            let row = row?;
            let record = read_row!(row => AddressRecord { addresses, is_server_known });
            let settings = database.settings();
            found.address = record.compare(&settings.addresses(), settings.trusts_new_addresses);
            found.server = row.try_get("server")?;
            found.home_hash = row.try_get("home_hash")?;
            found.is_copy = row.try_get("is_copy")?;
            found.read_at = row.try_get("read_at")?;
            row.try_get("has_installation")?
        }
    };

    if has_installation {
        let row = session.fetch_one(&READ_PAUSE, &[]).await?;
        found.installation_id = row.try_get("installation_id")?;
        found.is_paused = row.try_get("is_paused")?;
        found.pause_id = row.try_get("pause_id")?;
        found.resumed_at = row.try_get("resumed_at")?;
        found.created_at = row.try_get("created_at")?;
    }
    Ok(found)
}
