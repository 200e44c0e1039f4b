//! Access to a repository: by a token, by public read, and to protected branches. `protection.sh` in `surehook-git`
//! enforces the patterns that are stored here.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

use super::{REPOSITORY_COLUMNS, Repository};
use crate::access::tokens::{self, ACCESS_QUERY, Access, Verdict};
use crate::repositories;

pub struct AccessSettings {
    pub public_read: bool,
    pub protected_branches: Vec<String>,
}

pub async fn read(database: &Database, repository_id: Uuid) -> Result<AccessSettings, DatabaseError> {
    statement!(
        READ_ACCESS_SETTINGS = "SELECT public_read, protected_branches FROM repositories WHERE repository_id = $1"
    );
    let row = database.session().await?.fetch_one(&READ_ACCESS_SETTINGS, &[&repository_id]).await?;
    Ok(AccessSettings { public_read: row.try_get(0)?, protected_branches: row.try_get(1)? })
}

/// The repository that a Git request names.
pub struct RequestedRepository {
    pub repository: Repository,
    pub is_mirror: bool,
}

/// Like [`tokens::authorize`], and finds the repository in the same statement. The caller must check the verdict.
pub async fn authorize(
    database: &Database,
    token: &str,
    name: &str,
    access: Access,
) -> Result<(Verdict, Option<RequestedRepository>), DatabaseError> {
    if !tokens::is_well_formed(token) {
        return Ok((Verdict::Unknown, None));
    }
    statement!(
        AUTHORIZE_REQUEST = "
        SELECT token_id, note, is_admin, note_use, note_push, is_valid, granted,
               {REPOSITORY_COLUMNS},
               EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id) AS is_mirror
          FROM ({ACCESS_QUERY}) AS token
          LEFT JOIN repositories AS r ON name = $2 AND state NOT IN ('deleted', 'detached')",
        REPOSITORY_COLUMNS,
        ACCESS_QUERY
    );
    let session = database.session().await?;
    let row = session.fetch_optional(&AUTHORIZE_REQUEST, &[&tokens::hash(token), &name, &access.as_str()]).await?;
    let Some(row) = row else { return Ok((Verdict::Unknown, None)) };
    let verdict = tokens::judge_and_record_use(&session, &row).await?;
    if row.try_get::<_, Option<Uuid>>("repository_id")?.is_none() {
        return Ok((verdict, None));
    }
    let requested =
        RequestedRepository { repository: repositories::from_row(&row)?, is_mirror: row.try_get("is_mirror")? };
    Ok((verdict, Some(requested)))
}

/// `None` keeps the stored value.
pub async fn update(
    database: &Database,
    repository_id: Uuid,
    public_read: Option<bool>,
    protected_branches: Option<Vec<String>>,
) -> Result<(), DatabaseError> {
    statement!(
        UPDATE_ACCESS_SETTINGS = "
        UPDATE repositories
           SET public_read = coalesce($2, public_read), protected_branches = coalesce($3, protected_branches)
         WHERE repository_id = $1"
    );
    database
        .session()
        .await?
        .run(&UPDATE_ACCESS_SETTINGS, &[&repository_id, &public_read, &protected_branches])
        .await?;
    Ok(())
}
