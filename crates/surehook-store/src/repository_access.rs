//! The access settings of a repository: public read and protected branches.

use surehook_outbox::store::{Database, DatabaseError};
use uuid::Uuid;

use super::repositories::{self, Repository};

pub struct AccessSettings {
    pub public_read: bool,
    pub protected_branches: Vec<String>,
}

pub async fn read(database: &Database, repository_id: Uuid) -> Result<AccessSettings, DatabaseError> {
    let sql = "SELECT public_read, protected_branches FROM repositories WHERE repository_id = $1";
    let row = database.session().await?.query_one(sql, &[&repository_id]).await?;
    Ok(AccessSettings { public_read: row.try_get(0)?, protected_branches: row.try_get(1)? })
}

/// Like [`repositories::find_by_name`], and also returns whether the repository is a mirror.
pub async fn find_by_name(database: &Database, name: &str) -> Result<Option<(Repository, bool)>, DatabaseError> {
    let sql = "
        SELECT repository_id, name, storage_id, path, origin, state, state_reason, object_format,
               last_sequence, sequence_epoch, last_commit_sha, last_pushed_at, created_at, updated_at,
               EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id) AS is_mirror
          FROM repositories AS r
         WHERE name = $1 AND state NOT IN ('deleted', 'detached')";
    let Some(row) = database.session().await?.query_opt(sql, &[&name]).await? else { return Ok(None) };
    Ok(Some((repositories::from_row(&row)?, row.try_get("is_mirror")?)))
}

/// `None` keeps the stored value.
pub async fn update(
    database: &Database,
    repository_id: Uuid,
    public_read: Option<bool>,
    protected_branches: Option<Vec<String>>,
) -> Result<(), DatabaseError> {
    let sql = "UPDATE repositories
                  SET public_read = coalesce($2, public_read), protected_branches = coalesce($3, protected_branches)
                WHERE repository_id = $1";
    database.session().await?.execute(sql, &[&repository_id, &public_read, &protected_branches]).await?;
    Ok(())
}
