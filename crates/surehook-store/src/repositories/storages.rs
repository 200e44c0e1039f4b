//! Registers the directories that hold repositories in the table `storages`, and records whether they are available.

use surehook_core::model::alerts::problem::Kind;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

use crate::alerts::{self, AlertChange};

/// Records that this node serves this storage, unless another server is active for it. Idempotent.
pub async fn register_storage(
    database: &Database,
    storage_id: Uuid,
    node: &str,
    root: &[u8],
) -> Result<(), DatabaseError> {
    let session = database.session().await?;
    statement!(
        REGISTER_STORAGE = "
        INSERT INTO storages (storage_id, node, root) VALUES ($1, $2, $3)
            ON CONFLICT (storage_id) DO UPDATE
           SET node = excluded.node, root = excluded.root, updated_at = now(), forgotten_at = NULL
         WHERE NOT EXISTS (SELECT FROM storage_leases WHERE storage_id = $1 AND expires_at > now())"
    );
    session.run(&REGISTER_STORAGE, &[&storage_id, &node, &root]).await?;
    Ok(())
}

/// Marks the hosted repositories of a storage as unavailable, except held ones, and opens one alert for all.
/// Idempotent.
pub async fn mark_storage_unavailable(
    database: &Database,
    storage_id: Uuid,
    reason: &str,
) -> Result<AlertChange, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(
        MARK_STORAGE_UNAVAILABLE = "
        UPDATE repositories SET state = 'unavailable', state_reason = $2, updated_at = now()
         WHERE storage_id = $1 AND origin = 'hosted' AND state IN ('active', 'unavailable')
           AND (state, state_reason) IS DISTINCT FROM ('unavailable', $2)"
    );
    transaction.run(&MARK_STORAGE_UNAVAILABLE, &[&storage_id, &reason]).await?;
    let change = alerts::open(&transaction, Kind::StorageUnavailable, &storage_id.to_string(), "", reason).await?;
    transaction.commit().await?;
    Ok(change)
}

/// Resolves the storage's alert. Each repository becomes active at its next successful capture.
pub async fn mark_storage_available(database: &Database, storage_id: Uuid) -> Result<AlertChange, DatabaseError> {
    let session = database.session().await?;
    alerts::resolve(&session, &[Kind::StorageUnavailable], &storage_id.to_string()).await
}

/// The storage that this node last served from `root`, if it still has hosted repositories other than mirrors, and is
/// not forgotten.
pub async fn storage_at(database: &Database, node: &str, root: &[u8]) -> Result<Option<Uuid>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        FIND_STORAGE_AT = "
        SELECT s.storage_id FROM storages AS s WHERE s.node = $1 AND s.root = $2 AND s.forgotten_at IS NULL
           AND EXISTS (SELECT FROM repositories AS r
                        WHERE r.storage_id = s.storage_id AND r.origin = 'hosted'
                          AND r.state NOT IN ('deleted', 'detached')
                          AND NOT EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id))
         ORDER BY s.updated_at DESC LIMIT 1"
    );
    session.fetch_optional_value(&FIND_STORAGE_AT, &[&node, &root]).await
}

/// Whether this storage was ever served by any node.
pub async fn knows_storage(database: &Database, storage_id: Uuid) -> Result<bool, DatabaseError> {
    let session = database.session().await?;
    statement!(FIND_STORAGE = "SELECT FROM storages WHERE storage_id = $1");
    let row = session.fetch_optional(&FIND_STORAGE, &[&storage_id]).await?;
    Ok(row.is_some())
}
