//! Waits for the transactions that are using a table, without blocking new ones. Reading `pg_locks` needs no privileges.

use std::time::Duration;

use jiff::Timestamp;

use super::database::Database;
use super::error::DatabaseError;
use super::sql::RunStatement as _;
use crate::statement;

statement!(
    LIST_HOLDERS = "
    SELECT statement_timestamp(), ARRAY(
        SELECT virtualtransaction FROM pg_locks
         WHERE relation = $1::text::regclass AND mode = $2 AND granted
           AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
           AND ($3::text[] IS NULL OR virtualtransaction = ANY ($3)))"
);

/// Returns the time of the call once the transactions that then held a lock in `mode` have ended. Checks after each of
/// `waits_ms`, and returns `None` if one is still open after the last.
pub async fn wait_for(
    database: &Database,
    table: &str,
    mode: &str,
    waits_ms: &[u64],
) -> Result<Option<Timestamp>, DatabaseError> {
    let first = database.session().await?.fetch_one(&LIST_HOLDERS, &[&table, &mode, &None::<Vec<String>>]).await?;
    let now: Timestamp = first.try_get(0)?;
    let mut holders: Vec<String> = first.try_get(1)?;
    for wait_ms in waits_ms {
        if holders.is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(*wait_ms)).await;
        holders = database.session().await?.fetch_one(&LIST_HOLDERS, &[&table, &mode, &holders]).await?.try_get(1)?;
    }
    Ok(holders.is_empty().then_some(now))
}
