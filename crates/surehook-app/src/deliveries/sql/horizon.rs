//! Finds a time before which no more attempts can appear.
//!
//! Attempts do not commit in the order of their timestamps. But a writer locks the table before it reads the clock, so a
//! time is final once the transactions that held the lock at that time have ended. Other transactions, such as a long
//! backup, do not matter.

use jiff::Timestamp;
use surehook_runtime::postgres::lock_holders;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, statement};

/// The waits between checks. A writer usually commits within milliseconds.
const WAITS_MS: [u64; 7] = [2, 5, 15, 40, 100, 250, 600];

/// Returns the time of the call once it is final, or `None` if a writer is still open after a second.
pub(super) async fn settle(database: &Database) -> Result<Option<Timestamp>, DatabaseError> {
    lock_holders::wait_for(database, "outbox_attempts", "RowExclusiveLock", &WAITS_MS).await
}

/// The end of a step that starts at `from` and covers about `attempts` attempts, at most `horizon`.
pub(super) async fn step_end(
    database: &Database,
    from: Timestamp,
    horizon: Timestamp,
    attempts: i64,
) -> Result<Timestamp, DatabaseError> {
    // `duration_ms >= 0` is always true, and selects the index `outbox_attempts_by_time`.
    statement!(
        FIND_STEP_END = "
        SELECT created_at FROM outbox_attempts WHERE created_at > $1 AND created_at < $2 AND duration_ms >= 0
         ORDER BY created_at OFFSET $3 LIMIT 1"
    );
    let rows = fetch_planned(Plan::Indexed, database, &FIND_STEP_END, &[&from, &horizon, &attempts]).await?;
    Ok(rows.first().map_or(Ok(horizon), |row| row.try_get(0))?)
}
