//! Reads and advances a repository's event numbering under its row lock.

use gix::ObjectId;
use surehook_core::model::repositories::cursor::HighWater;
use surehook_outbox::store::{DatabaseError, Transaction};
use uuid::Uuid;

use super::RepositoryState;
use super::identity::{self, DEFAULT_PUBLIC_URL, RepositoryIdentity};

/// A repository whose row is locked.
pub struct LockedRepository {
    pub id: Uuid,
    /// `None` for a state that this version does not know.
    pub state: Option<RepositoryState>,
    pub identity: RepositoryIdentity,
    pub committed: HighWater,
    pub is_mirror: bool,
}

/// Locks the repository's row until the transaction ends.
pub async fn lock(transaction: &Transaction<'_>, id: Uuid) -> Result<LockedRepository, DatabaseError> {
    let sql = format!("{} FOR NO KEY UPDATE OF r", identity::SELECT);
    let row = transaction.query_one(&sql, &[&id, &DEFAULT_PUBLIC_URL]).await?;
    Ok(LockedRepository {
        id,
        state: RepositoryState::parse(row.try_get("state")?),
        is_mirror: row.try_get("is_mirror")?,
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
    transaction
        .execute(
            "UPDATE repositories SET last_sequence = $2, sequence_epoch = $3, last_commit_sha = coalesce($4, last_commit_sha),
                    last_pushed_at = CASE WHEN $4::text IS NULL THEN last_pushed_at ELSE now() END, updated_at = now()
             WHERE repository_id = $1",
            &[&id, &last.sequence, &last.epoch, &commit.map(|commit| commit.to_string())],
        )
        .await?;
    Ok(())
}
