//! Makes the pushes of a restored database wait until their repository has been captured again.
//!
//! A restore calls [`begin`]. From then on, each capture parks the lanes that it adds to. The repository's server calls
//! [`finish`] after one complete capture. Both hold the repository's row lock, so no lane stays parked.

use surehook_outbox::store::operate::parking;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

/// A repository that can stop waiting.
pub struct Awaited {
    pub repository_id: Uuid,
    /// False if a poll has captured it, or nothing can.
    pub needs_capture: bool,
}

/// Makes every repository wait, and the polls of mirrors due. Its next event starts a new epoch. Idempotent.
pub async fn begin(database: &Database) -> Result<(), DatabaseError> {
    statement!(MARK_STORAGES = "UPDATE storages SET was_restored = true");
    // A deleted repository has nothing to capture, but its pending pushes can be outdated too.
    statement!(
        MARK_REPOSITORIES = "
        UPDATE repositories SET awaits_recapture = true, needs_new_epoch = true RETURNING repository_id::text"
    );
    statement!(MARK_REMOTES = "UPDATE remotes SET awaits_refetch = true, signals = signals + 1 WHERE NOT paused");

    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.run(&MARK_STORAGES, &[]).await?;
    let ids: Vec<String> = transaction.fetch_column(&MARK_REPOSITORIES, &[]).await?;
    transaction.run(&MARK_REMOTES, &[]).await?;
    parking::park_restored(&transaction, &ids).await?;
    transaction.commit().await?;
    Ok(())
}

/// Makes a locked repository wait that the database has lost and found again, unless that database was never restored.
/// Returns whether it waits.
pub async fn begin_if_restored(transaction: &Transaction<'_>, id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        MARK_FOUND_REPOSITORY = "
        UPDATE repositories AS r SET awaits_recapture = true
         WHERE repository_id = $1 AND (SELECT was_restored FROM storages WHERE storage_id = r.storage_id)"
    );
    Ok(transaction.run(&MARK_FOUND_REPOSITORY, &[&id]).await? > 0)
}

/// The waiting repositories that the server of this storage can finish now.
pub async fn list(database: &Database, storage_id: Uuid) -> Result<Vec<Awaited>, DatabaseError> {
    statement!(LIST_AWAITED = include_str!("sql/recapture_list.sql"));
    let rows = database.session().await?.fetch_all(&LIST_AWAITED, &[&storage_id]).await?;
    rows.iter().map(|row| Ok(Awaited { repository_id: row.try_get(0)?, needs_capture: row.try_get(1)? })).collect()
}

/// Ends the wait. Returns the number of outdated pushes that became dead letters. Idempotent.
pub async fn finish(database: &Database, id: Uuid) -> Result<usize, DatabaseError> {
    statement!(
        CLEAR_MARK = "
        UPDATE repositories SET awaits_recapture = false, recaptured_at = clock_timestamp()
         WHERE repository_id = $1 AND awaits_recapture"
    );

    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.run(&CLEAR_MARK, &[&id]).await?;
    let letters = parking::release(&transaction, &id.to_string()).await?;
    transaction.commit().await?;
    Ok(letters)
}
