//! Reads a repository's event numbering under its row lock.

use surehook_outbox::store::{DatabaseError, Transaction};
use uuid::Uuid;

use crate::capture::folder::HighWater;

/// Locks the repository's row until the transaction ends, and returns its last committed sequence number.
pub(crate) async fn lock(transaction: &Transaction<'_>, repository_id: Uuid) -> Result<HighWater, DatabaseError> {
    let sql = "SELECT last_sequence, sequence_epoch FROM repositories WHERE repository_id = $1 FOR NO KEY UPDATE";
    let row = transaction.query_one(sql, &[&repository_id]).await?;
    Ok(HighWater { sequence: row.try_get(0)?, epoch: row.try_get(1)? })
}
