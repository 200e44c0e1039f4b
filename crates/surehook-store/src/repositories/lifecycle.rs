//! SQL for renaming, re-importing, undeleting and purging repositories.

use std::collections::BTreeMap;

use gix::ObjectId;
use jiff::Timestamp;
use surehook_core::model::repositories::cursor::Position;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use super::{REPOSITORY_COLUMNS, Repository, from_row};

/// A deleted repository that has not been purged.
#[derive(Clone, Debug)]
pub struct Deleted {
    pub repository_id: Uuid,
    pub name: String,
    pub storage_id: Uuid,
    pub deleted_at: Timestamp,
    pub purge_after: Timestamp,
    pub is_expired: bool,
}

/// The new name and path of a repository.
pub struct Location<'a> {
    pub name: &'a str,
    pub storage_id: Uuid,
    pub path: &'a [u8],
}

/// The outcome of [`relocate`].
#[must_use]
pub enum Relocated {
    Done,
    /// Another repository has that name or path; the transaction is aborted.
    Taken,
}

/// Locks a repository's row until the transaction ends, and returns it.
pub async fn lock(transaction: &Transaction<'_>, id: Uuid) -> Result<Option<Repository>, DatabaseError> {
    statement!(
        LOCK_REPOSITORY = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE repository_id = $1
           FOR NO KEY UPDATE",
        REPOSITORY_COLUMNS
    );
    transaction.fetch_optional(&LOCK_REPOSITORY, &[&id]).await?.as_ref().map(from_row).transpose()
}

/// Gives a locked repository a new location, and makes it active if it was deleted or detached.
pub async fn relocate(
    transaction: &Transaction<'_>,
    repository: &Repository,
    to: &Location<'_>,
) -> Result<Relocated, DatabaseError> {
    // An undeletion restores grants in a trigger. They must come afterwards, or they would count as inherited.
    if repository.name != to.name {
        update_grants(transaction, repository, to.name).await?;
    }
    statement!(
        RELOCATE_REPOSITORY = "
        UPDATE repositories SET name = $2, storage_id = $3, path = $4, purge_after = NULL, updated_at = now(),
               state = CASE WHEN state IN ('deleted', 'detached') THEN 'active' ELSE state END
         WHERE repository_id = $1"
    );
    let updated =
        transaction.run(&RELOCATE_REPOSITORY, &[&repository.repository_id, &to.name, &to.storage_id, &to.path]).await;
    match updated {
        Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => return Ok(Relocated::Taken),
        other => other?,
    };
    if repository.name == to.name {
        return Ok(Relocated::Done);
    }
    super::former_names::record(transaction, repository).await?;
    super::departures::record(transaction, repository, to.name).await?;
    // The renames of a watch or a forge connection have no command that could warn.
    for grant in crate::access::tokens::grants_for_name(transaction, to.name, Some(repository.repository_id)).await? {
        tracing::warn!(repository = to.name, former_name = %repository.name, "{grant} now applies to a renamed repository");
    }
    Ok(Relocated::Done)
}

/// Moves a repository's grants to its new name. Grants that already had that name are marked as inherited, and stay
/// with the name at the next rename.
async fn update_grants(
    transaction: &Transaction<'_>,
    repository: &Repository,
    new_name: &str,
) -> Result<(), DatabaseError> {
    const INHERIT: &str = "UPDATE {TABLE} SET inherited_by = $1 WHERE repository = $2";
    statement!(INHERIT_GRANTS = INHERIT, TABLE = "token_grants");
    statement!(INHERIT_VIEW_GRANTS = INHERIT, TABLE = "token_view_grants");
    statement!(INHERIT_STATUS_GRANTS = INHERIT, TABLE = "token_status_grants");
    const MOVE: &str = "
        WITH moved AS (DELETE FROM {TABLE} WHERE repository = $2 AND inherited_by IS DISTINCT FROM $1 RETURNING {KEY})
        INSERT INTO {TABLE} ({KEY}, repository) SELECT {KEY}, $3 FROM moved
        ON CONFLICT ({KEY}, repository) DO UPDATE SET inherited_by = NULL";
    statement!(MOVE_GRANTS = MOVE, TABLE = "token_grants", KEY = "token_id, access");
    statement!(MOVE_VIEW_GRANTS = MOVE, TABLE = "token_view_grants", KEY = "token_id");
    statement!(MOVE_STATUS_GRANTS = MOVE, TABLE = "token_status_grants", KEY = "token_id");
    for (inherit, follow) in [
        (&INHERIT_GRANTS, &MOVE_GRANTS),
        (&INHERIT_VIEW_GRANTS, &MOVE_VIEW_GRANTS),
        (&INHERIT_STATUS_GRANTS, &MOVE_STATUS_GRANTS),
    ] {
        transaction.run(inherit, &[&repository.repository_id, &new_name]).await?;
        // A deleted or detached repository gave up its name, so grants for that name may be meant for a successor.
        if repository.state.is_followed() {
            transaction.run(follow, &[&repository.repository_id, &repository.name, &new_name]).await?;
        }
    }
    Ok(())
}

/// Replaces all cursors of a locked repository. Per-ref numbers continue, because event ids are derived from them.
pub async fn reset_cursors(
    transaction: &Transaction<'_>,
    id: Uuid,
    zero: ObjectId,
    refs: &BTreeMap<Vec<u8>, (ObjectId, Position)>,
) -> Result<(), DatabaseError> {
    statement!(DELETE_CURSORS = "DELETE FROM repository_refs WHERE repository_id = $1 RETURNING ref, seq");
    let removed = transaction.fetch_all(&DELETE_CURSORS, &[&id]).await?;
    let names = removed.iter().map(|row| row.try_get(0)).collect::<Result<Vec<&[u8]>, _>>()?;
    let numbers = removed.iter().map(|row| row.try_get(1)).collect::<Result<Vec<i64>, _>>()?;
    super::cursors::insert_baseline(transaction, id, refs).await?;
    statement!(
        RESTORE_REF_NUMBERS = "
        INSERT INTO repository_refs (repository_id, ref, value, seq, log_offset)
        SELECT $1, earlier.ref, $2, earlier.seq, 0 FROM unnest($3::bytea[], $4::bigint[]) AS earlier (ref, seq)
        ON CONFLICT (repository_id, ref) DO UPDATE SET seq = excluded.seq"
    );
    transaction.run(&RESTORE_REF_NUMBERS, &[&id, &zero.as_slice(), &names, &numbers]).await?;
    Ok(())
}

/// Lists detached repositories that had this name or path: the best match first, then the most recent.
pub async fn detached_like(database: &Database, at: &Location<'_>) -> Result<Vec<Repository>, DatabaseError> {
    statement!(
        LIST_DETACHED_LIKE = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE state = 'detached' AND (name = $1 OR (storage_id, path) = ($2, $3))
         ORDER BY (storage_id, path) = ($2, $3) DESC, name = $1 DESC, updated_at DESC",
        REPOSITORY_COLUMNS
    );
    let rows = database.session().await?.fetch_all(&LIST_DETACHED_LIKE, &[&at.name, &at.storage_id, &at.path]).await?;
    rows.iter().map(from_row).collect()
}

/// Starts the retention period of a repository that is being deleted.
pub async fn schedule_purge(database: &Database, id: Uuid, days: i32) -> Result<(), DatabaseError> {
    statement!(
        SCHEDULE_PURGE = "
        UPDATE repositories SET purge_after = now() + make_interval(days => $2)
         WHERE repository_id = $1 AND state = 'deleting'"
    );
    database.session().await?.run(&SCHEDULE_PURGE, &[&id, &days]).await.map(drop)
}

/// Ends the retention period. Returns false if the repository was undeleted or purged since it was listed.
pub async fn mark_purged(client: &impl Sql, deleted: &Deleted) -> Result<bool, DatabaseError> {
    statement!(
        MARK_PURGED = "UPDATE repositories SET purge_after = NULL WHERE repository_id = $1 AND purge_after = $2"
    );
    let purged = client.run(&MARK_PURGED, &[&deleted.repository_id, &deleted.purge_after]).await?;
    remove_purged_remotes(client).await?;
    Ok(purged == 1)
}

/// Makes a deleted repository's server purge it at its next maintenance.
pub async fn expire(client: &impl Sql, deleted: &Deleted) -> Result<(), DatabaseError> {
    statement!(
        EXPIRE_DELETED = "UPDATE repositories SET purge_after = now() WHERE repository_id = $1 AND purge_after = $2"
    );
    client.run(&EXPIRE_DELETED, &[&deleted.repository_id, &deleted.purge_after]).await.map(drop)
}

/// Lists deleted repositories that have not been purged, the most recent first.
pub async fn list_deleted(database: &Database) -> Result<Vec<Deleted>, DatabaseError> {
    statement!(
        LIST_DELETED = "
        SELECT repository_id, name, storage_id, updated_at AS deleted_at, purge_after,
               purge_after <= now() AS is_expired
          FROM repositories WHERE state = 'deleted' AND purge_after IS NOT NULL ORDER BY updated_at DESC"
    );
    let rows = database.session().await?.fetch_all(&LIST_DELETED, &[]).await?;
    rows.iter()
        .map(|row| {
            Ok(read_row!(row => Deleted { repository_id, name, storage_id, deleted_at, purge_after, is_expired }))
        })
        .collect()
}

/// Deletes the remotes and secrets of repositories that can no longer be restored.
pub(crate) async fn remove_purged_remotes(client: &impl Sql) -> Result<(), DatabaseError> {
    statement!(
        DELETE_PURGED_REMOTES = "
        DELETE FROM remotes AS m USING repositories AS r
         WHERE r.repository_id = m.repository_id AND r.state = 'deleted' AND r.purge_after IS NULL"
    );
    client.run(&DELETE_PURGED_REMOTES, &[]).await.map(drop)
}
