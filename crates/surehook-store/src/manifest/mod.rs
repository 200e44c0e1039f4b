//! Selects the repositories that a manifest describes.
//!
//! An apply holds the `lock`, and stores in `references` which variables and files it has used.

pub mod lock;
pub mod references;

use std::collections::HashSet;

use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::repositories::{REPOSITORY_COLUMNS, Repository, from_row};
use crate::repositories::identity::Overrides;
use crate::repositories::permissions::AccessSettings;

/// The hosted repositories that follow no remote, with everything that an operator has set.
pub async fn hosted(database: &Database) -> Result<Vec<(Repository, Overrides, AccessSettings)>, DatabaseError> {
    statement!(
        LIST_HOSTED = "
        SELECT {REPOSITORY_COLUMNS},
               web_url, clone_url, ssh_url, forge_id, public_read, protected_branches
          FROM repositories AS r
         WHERE origin = 'hosted' AND state IN ('active', 'unavailable', 'held')
           AND NOT EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)",
        REPOSITORY_COLUMNS
    );
    let settings = |row: &Row| {
        let overrides = read_row!(row => Overrides { web_url, clone_url, ssh_url, forge_id });
        Ok((from_row(row)?, overrides, read_row!(row => AccessSettings { public_read, protected_branches })))
    };
    database.session().await?.fetch_all(&LIST_HOSTED, &[]).await?.iter().map(settings).collect()
}

/// The remotes that belong to a forge connection, or that a removed one has left paused.
pub async fn mirrors_of_forges(client: &impl Sql) -> Result<HashSet<Uuid>, DatabaseError> {
    statement!(
        LIST_FORGE_MIRRORS = "
        SELECT repository_id FROM remotes WHERE connection_id IS NOT NULL OR (upstream_id IS NOT NULL AND paused)"
    );
    client.fetch_all(&LIST_FORGE_MIRRORS, &[]).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
