//! The URLs and numeric id by which receivers recognize a repository.

use jiff::Timestamp;
use serde::Serialize;
use surehook_outbox::store::{Database, DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

/// The address of `serve` without options. Applies until a server records its own.
pub(super) const DEFAULT_PUBLIC_URL: &str = "http://127.0.0.1:8080";

/// Reads the identity, state and numbering of the repository `$1`. `$2` is [`DEFAULT_PUBLIC_URL`].
pub(super) const SELECT: &str = "
    SELECT r.name, r.ssh_url, r.created_at, coalesce(r.forge_id, r.number) AS forge_id,
           coalesce(r.web_url, coalesce(s.public_url, $2) || '/' || r.name) AS web_url,
           coalesce(r.clone_url, coalesce(s.public_url, $2) || '/' || r.name || '.git') AS clone_url,
           r.state, r.last_sequence, r.sequence_epoch
      FROM repositories AS r, LATERAL (SELECT (SELECT public_url FROM storages WHERE storage_id = r.storage_id)) AS s
     WHERE r.repository_id = $1";

/// A repository's identity, with defaults applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct RepositoryIdentity {
    pub(crate) name: String,
    pub(crate) web_url: String,
    pub(crate) clone_url: String,
    /// Has no default, because surehook does not serve SSH.
    pub(crate) ssh_url: Option<String>,
    /// Positive, and unchanged by a rename, move or re-import.
    pub(crate) forge_id: i64,
    pub(crate) created_at: Timestamp,
}

/// Changes to a repository's overrides. `None` keeps a value; an empty URL or the id 0 restores its default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overrides {
    pub(crate) web_url: Option<String>,
    pub(crate) clone_url: Option<String>,
    pub(crate) ssh_url: Option<String>,
    pub(crate) forge_id: Option<i64>,
}

/// Returns the identity of a repository in any state, or `None` if the id is unknown.
pub(crate) async fn resolve(
    client: &impl Sql,
    repository_id: Uuid,
) -> Result<Option<RepositoryIdentity>, DatabaseError> {
    client.query_opt(SELECT, &[&repository_id, &DEFAULT_PUBLIC_URL]).await?.as_ref().map(from_row).transpose()
}

pub(super) fn from_row(row: &Row) -> Result<RepositoryIdentity, DatabaseError> {
    Ok(RepositoryIdentity {
        name: row.try_get("name")?,
        web_url: row.try_get("web_url")?,
        clone_url: row.try_get("clone_url")?,
        ssh_url: row.try_get("ssh_url")?,
        forge_id: row.try_get("forge_id")?,
        created_at: row.try_get("created_at")?,
    })
}

/// Saves overrides. They apply to payloads rendered afterwards.
pub(crate) async fn update(database: &Database, repository_id: Uuid, changes: &Overrides) -> Result<(), DatabaseError> {
    let session = database.session().await?;
    session
        .execute(
            "UPDATE repositories
                SET web_url = nullif(coalesce($2, web_url), ''), clone_url = nullif(coalesce($3, clone_url), ''),
                    ssh_url = nullif(coalesce($4, ssh_url), ''), forge_id = nullif(coalesce($5, forge_id), 0),
                    updated_at = now()
              WHERE repository_id = $1",
            &[&repository_id, &changes.web_url, &changes.clone_url, &changes.ssh_url, &changes.forge_id],
        )
        .await?;
    Ok(())
}

/// Records a server's base URL, so that commands and workers render the same URLs as the server.
pub(crate) async fn record_public_url(database: &Database, storage_id: Uuid, url: &str) -> Result<(), DatabaseError> {
    let session = database.session().await?;
    session.execute("UPDATE storages SET public_url = $2 WHERE storage_id = $1", &[&storage_id, &url]).await?;
    Ok(())
}
