//! The access settings of a repository: public read and protected branches.

use surehook_outbox::store::{Database, DatabaseError};
use uuid::Uuid;

pub(crate) struct AccessSettings {
    pub(crate) public_read: bool,
    pub(crate) protected_branches: Vec<String>,
}

pub(crate) async fn read(database: &Database, repository_id: Uuid) -> Result<AccessSettings, DatabaseError> {
    let sql = "SELECT public_read, protected_branches FROM repositories WHERE repository_id = $1";
    let row = database.session().await?.query_one(sql, &[&repository_id]).await?;
    Ok(AccessSettings { public_read: row.try_get(0)?, protected_branches: row.try_get(1)? })
}

/// `None` keeps the stored value.
pub(crate) async fn update(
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
