//! Reads and advances a repository's event numbering under its row lock.

use gix::ObjectId;
use surehook_core::model::repositories::cursor::HighWater;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::RepositoryState;
use super::identity::{self, DEFAULT_PUBLIC_URL, RepositoryIdentity, SELECT_IDENTITY};

/// A repository whose row is locked.
pub struct LockedRepository {
    pub id: Uuid,
    /// `None` for a state that this version does not know.
    pub state: Option<RepositoryState>,
    pub identity: RepositoryIdentity,
    pub committed: HighWater,
    pub is_mirror: bool,
    /// Its new deliveries must be parked; see [`super::recapture`].
    pub awaits_recapture: bool,
    /// It has had no event since a restore, so its next numbers may have been used.
    pub needs_new_epoch: bool,
}

/// Locks the repository's row until the transaction ends.
pub async fn lock(transaction: &Transaction<'_>, id: Uuid) -> Result<LockedRepository, DatabaseError> {
    statement!(LOCK_REPOSITORY = "{SELECT_IDENTITY} FOR NO KEY UPDATE OF r", SELECT_IDENTITY, REPOSITORY_ID = "$1");
    let row = transaction.fetch_one(&LOCK_REPOSITORY, &[&id, &DEFAULT_PUBLIC_URL]).await?;
    Ok(LockedRepository {
        id,
        state: row.try_get::<_, &str>("state")?.parse().ok(),
        is_mirror: row.try_get("is_mirror")?,
        awaits_recapture: row.try_get("awaits_recapture")?,
        needs_new_epoch: row.try_get("needs_new_epoch")?,
        identity: identity::from_row(&row)?,
        committed: HighWater { sequence: row.try_get("last_sequence")?, epoch: row.try_get("sequence_epoch")? },
    })
}

/// Saves the last assigned number and, if there is one, the last pushed commit.
pub async fn advance(
    transaction: &Transaction<'_>,
    id: Uuid,
    last: HighWater,
    commit: Option<ObjectId>,
) -> Result<(), DatabaseError> {
    statement!(
        ADVANCE_SEQUENCE = "
        UPDATE repositories
           SET last_sequence = $2, sequence_epoch = $3, needs_new_epoch = false,
               last_commit_sha = coalesce($4, last_commit_sha),
               last_pushed_at = CASE WHEN $4::text IS NULL THEN last_pushed_at ELSE now() END, updated_at = now()
         WHERE repository_id = $1"
    );
    transaction
        .run(&ADVANCE_SEQUENCE, &[&id, &last.sequence, &last.epoch, &commit.map(|commit| commit.to_string())])
        .await?;
    Ok(())
}
