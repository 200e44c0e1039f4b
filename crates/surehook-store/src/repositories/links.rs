//! The paths with symbolic links that operators gave for watches and imports, and the moves that follow from them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use surehook_runtime::{Database, DatabaseError, RunStatement as _, read_row, statement};
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use super::lifecycle::Relocated;

/// A watch, or an imported repository outside any watch, that was named through a symbolic link.
pub struct Linked {
    /// The id of the watch or the repository.
    pub id: Uuid,
    /// `None` for a watch.
    pub repository: Option<String>,
    pub typed_path: PathBuf,
    /// The canonical path that it last led to.
    pub path: PathBuf,
}

pub async fn list(database: &Database, storage_id: Uuid) -> Result<Vec<Linked>, DatabaseError> {
    statement!(
        LIST_LINKED = "
        SELECT watch_id AS id, NULL AS repository, typed_path, path
          FROM watches WHERE storage_id = $1 AND typed_path IS NOT NULL
        UNION ALL
        SELECT repository_id, name, typed_path, path
          FROM repositories
         WHERE storage_id = $1 AND typed_path IS NOT NULL AND watch_id IS NULL
           AND state IN ('active', 'unavailable', 'held')"
    );
    let mut all = Vec::new();
    for row in database.session().await?.fetch_all(&LIST_LINKED, &[&storage_id]).await? {
        let typed_path = PathBuf::from(OsStr::from_bytes(row.try_get("typed_path")?));
        let path = PathBuf::from(OsStr::from_bytes(row.try_get("path")?));
        all.push(read_row!(row => Linked { id, repository; typed_path, path }));
    }
    Ok(all)
}

pub async fn save_for_watch(database: &Database, watch_id: Uuid, typed_path: &Path) -> Result<(), DatabaseError> {
    statement!(SAVE_WATCH_PATH = "UPDATE watches SET typed_path = $2 WHERE watch_id = $1");
    database.session().await?.run(&SAVE_WATCH_PATH, &[&watch_id, &bytes(typed_path)]).await.map(drop)
}

pub async fn save_for_import(database: &Database, id: Uuid, typed_path: Option<&Path>) -> Result<(), DatabaseError> {
    statement!(SAVE_IMPORT_PATH = "UPDATE repositories SET typed_path = $2 WHERE repository_id = $1");
    database.session().await?.run(&SAVE_IMPORT_PATH, &[&id, &typed_path.map(bytes)]).await.map(drop)
}

/// Gives it the path `to`. A watch takes its repositories along, including those that may resume. Does nothing if its
/// path has changed since it was read.
pub async fn relocate(database: &Database, linked: &Linked, to: &Path) -> Result<Relocated, DatabaseError> {
    statement!(
        MOVE_WATCH = "
        WITH moved AS (UPDATE watches SET path = $3 WHERE watch_id = $1 AND path = $2 RETURNING watch_id)
        UPDATE repositories SET path = $3 || substr(path, length($2) + 1), updated_at = now()
         WHERE watch_id IN (SELECT watch_id FROM moved) AND substr(path, 1, length($2) + 1) = $2 || '/'::bytea"
    );
    statement!(
        MOVE_IMPORT = "UPDATE repositories SET path = $3, updated_at = now() WHERE repository_id = $1 AND path = $2"
    );
    let statement = if linked.repository.is_some() { &MOVE_IMPORT } else { &MOVE_WATCH };
    match database.session().await?.run(statement, &[&linked.id, &bytes(&linked.path), &bytes(to)]).await {
        Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => Ok(Relocated::Taken),
        moved => moved.map(|_| Relocated::Done),
    }
}

fn bytes(path: &Path) -> &[u8] {
    path.as_os_str().as_bytes()
}
