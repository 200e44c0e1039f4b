//! Stores the facts about expired history that decide what happens to the rows that outlive it.
//! `docs/development/aging.md` lists those rows.

use jiff::Timestamp;

use crate::store::operate::outdated::expired;
use crate::store::postgres::reader_plans::disable_jit;
use crate::store::postgres::sql::{RunStatement as _, statement};
use crate::store::{DatabaseError, Session};

/// Summarizes the partitions that end by `until`. Call it after their pins are saved, and before any row is removed.
/// Deliveries that ended at or after `ended_since` are kept, and are left to a later run. Idempotent.
pub(crate) async fn save(session: &mut Session, until: Timestamp, ended_since: Timestamp) -> Result<(), DatabaseError> {
    statement!(SAVE_SUCCESSES = include_str!("sql/summaries_successes.sql"));

    let transaction = session.transaction().await?;
    disable_jit(&transaction).await?;
    expired::save_subjects(&transaction, until).await?;
    transaction.run(&SAVE_SUCCESSES, &[&until, &ended_since]).await?;
    transaction.commit().await
}
