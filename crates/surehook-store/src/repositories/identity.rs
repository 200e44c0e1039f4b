//! The URLs and numeric id by which receivers recognize a repository.

use std::path::Path;

use jiff::Timestamp;
use serde::Serialize;
use surehook_forge::hooks::RepositoryAddresses;
use surehook_runtime::{Database, DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::Repository;

/// The account name used where a forge requires an owner or pusher and there is none.
pub const FALLBACK_ACCOUNT: &str = "surehook";

/// The address of `serve` without options. Applies until a server records its own.
pub const DEFAULT_PUBLIC_URL: &str = "http://127.0.0.1:8080";

/// Reads the identity, state and numbering of the repository `{REPOSITORY_ID}`. `$2` is [`DEFAULT_PUBLIC_URL`].
pub const SELECT_IDENTITY: Fragment = fragment!(include_str!("sql/identity_select.sql"));

/// A repository's identity, with defaults applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RepositoryIdentity {
    pub name: String,
    pub web_url: String,
    pub clone_url: String,
    /// Has no default, because surehook does not serve SSH.
    pub ssh_url: Option<String>,
    /// Positive, and unchanged by a rename, move or re-import.
    pub forge_id: i64,
    pub created_at: Timestamp,
}

impl RepositoryIdentity {
    /// `owner/name`. A repository outside any group takes its owner from the web URL, if that has one.
    pub fn full_name(&self) -> &str {
        let Self { name, web_url, .. } = self;
        match web_url.splitn(4, '/').nth(3) {
            Some(path) if !name.contains('/') && path.split_once('/').is_some_and(|(_, last)| last == name) => path,
            // The name of a watched repository may have a prefix, and lacks the forge's capitalization.
            Some(path) if path.contains('/') && Path::new(name).ends_with(path.to_lowercase()) => path,
            _ => name,
        }
    }

    /// The values that a forge's body must have to be passed on.
    pub fn addresses<'a>(&'a self, fetch_url: Option<&'a str>) -> RepositoryAddresses<'a> {
        RepositoryAddresses {
            forge_id: self.forge_id,
            full_name: self.full_name(),
            web_url: &self.web_url,
            clone_url: &self.clone_url,
            ssh_url: self.ssh_url.as_deref(),
            fetch_url,
        }
    }

    pub fn owner_and_name(&self) -> (&str, &str) {
        self.full_name().rsplit_once('/').unwrap_or((FALLBACK_ACCOUNT, &self.name))
    }
}

/// Changes to a repository's overrides. `None` keeps a value; an empty URL or the id 0 restores its default.
#[derive(Clone, Debug, Default)]
pub struct Overrides {
    pub web_url: Option<String>,
    pub clone_url: Option<String>,
    pub ssh_url: Option<String>,
    pub forge_id: Option<i64>,
}

/// The identity that a forge reported to a hook.
pub struct Detected<'a> {
    /// The forge's base URL.
    pub url: Option<&'a str>,
    /// `OWNER/NAME`.
    pub path: &'a str,
    pub forge_id: Option<i64>,
}

impl Detected<'_> {
    /// Saves it, unless the repository has moved since it was read. The first URL also becomes its watch's default.
    pub async fn save(&self, client: &impl Sql, repository: &Repository) -> Result<(), DatabaseError> {
        statement!(SAVE_DETECTED = include_str!("sql/identity_save_detected.sql"));
        let Repository { repository_id, path, .. } = repository;
        client.run(&SAVE_DETECTED, &[repository_id, path, &self.path, &self.url, &self.forge_id]).await.map(drop)
    }
}

/// Returns the identity of a repository in any state, or `None` if the id is unknown.
pub async fn resolve(client: &impl Sql, repository_id: Uuid) -> Result<Option<RepositoryIdentity>, DatabaseError> {
    statement!(FIND_IDENTITY = SELECT_IDENTITY, REPOSITORY_ID = "$1");
    let row = client.fetch_optional(&FIND_IDENTITY, &[&repository_id, &DEFAULT_PUBLIC_URL]).await?;
    row.as_ref().map(from_row).transpose()
}

/// The home pages of these repositories. Unlike an identity, it has no default, because surehook serves no such page.
pub async fn home_pages(
    client: &impl Sql,
    repository_ids: &[Uuid],
) -> Result<Vec<(Uuid, Option<String>)>, DatabaseError> {
    statement!(
        LIST_HOME_PAGES = "
        SELECT repository_id,
               coalesce(r.web_url, m.web_url, coalesce(w.url, r.detected_url, w.detected_url) || '/' || r.forge_path)
          FROM repositories AS r LEFT JOIN watches AS w USING (watch_id) LEFT JOIN remotes AS m USING (repository_id)
         WHERE r.repository_id = ANY ($1)"
    );
    client.fetch_pairs(&LIST_HOME_PAGES, &[&repository_ids]).await
}

pub fn from_row(row: &Row) -> Result<RepositoryIdentity, DatabaseError> {
    Ok(read_row!(row => RepositoryIdentity { name, web_url, clone_url, ssh_url, forge_id, created_at }))
}

/// Saves overrides. They apply to payloads rendered afterwards.
pub async fn update(database: &Database, repository_id: Uuid, changes: &Overrides) -> Result<(), DatabaseError> {
    let session = database.session().await?;
    statement!(
        UPDATE_OVERRIDES = "
        UPDATE repositories
           SET web_url = nullif(coalesce($2, web_url), ''), clone_url = nullif(coalesce($3, clone_url), ''),
               ssh_url = nullif(coalesce($4, ssh_url), ''), forge_id = nullif(coalesce($5, forge_id), 0),
               updated_at = now()
         WHERE repository_id = $1"
    );
    session
        .run(
            &UPDATE_OVERRIDES,
            &[&repository_id, &changes.web_url, &changes.clone_url, &changes.ssh_url, &changes.forge_id],
        )
        .await?;
    Ok(())
}
