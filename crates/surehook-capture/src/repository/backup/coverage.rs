//! Compares a data directory, or a copy of it, with the storages and repositories that the database lists.

use std::collections::HashSet;
use std::path::Path;

use surehook_runtime::{Database, DatabaseError};
use surehook_store::forges::remotes;
use surehook_store::installation::empty_if_undefined;
use surehook_store::repositories::lookup::{self, Storage};
use surehook_store::repositories::{self, Origin, Repository};

use crate::capture::storage::read_id;

/// The registered storages, if `root` is none of them. Empty if it is one, or if none is registered yet.
pub async fn storages_elsewhere(database: &Database, root: &Path) -> Result<Vec<Storage>, DatabaseError> {
    // Opening an unreadable storage reports a more precise error.
    let Ok(id) = read_id(root) else { return Ok(Vec::new()) };
    if let Some(id) = id
        && repositories::knows_storage(database, id).await?
    {
        return Ok(Vec::new());
    }
    empty_if_undefined(lookup::storages(database).await)
}

/// The repositories that a complete backup contains. A server clones the mirrors that it lacks.
pub async fn hosted(database: &Database) -> Result<Vec<Repository>, DatabaseError> {
    let mut all = empty_if_undefined(repositories::list(database).await)?;
    all.retain(|repository| repository.origin == Origin::Hosted && repository.state.is_followed());
    let ids = Vec::from_iter(all.iter().map(|repository| repository.repository_id));
    let mirrors = empty_if_undefined(remotes::mirrors_among(&database.session().await?, &ids).await)?;
    all.retain(|repository| !mirrors.contains(&repository.repository_id));
    Ok(all)
}

/// The names of the `expected` repositories that `copy` lacks, except those deleted in the meantime.
pub async fn omitted(
    database: &Database,
    expected: Vec<Repository>,
    copy: &Path,
) -> Result<Vec<String>, DatabaseError> {
    let remaining: HashSet<_> = hosted(database).await?.iter().map(|repository| repository.repository_id).collect();
    let storage_id = read_id(copy).ok().flatten();
    let is_omitted = |repository: &Repository| {
        let is_copied = Some(repository.storage_id) == storage_id && repository.git_dir(copy).join("HEAD").exists();
        !is_copied && remaining.contains(&repository.repository_id)
    };
    Ok(expected.into_iter().filter(is_omitted).map(|repository| repository.name).collect())
}
