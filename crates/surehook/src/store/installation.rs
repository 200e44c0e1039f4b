//! Queries that show whether a database holds an installation, and whether that installation can deliver.

use surehook_outbox::store::{Database, DatabaseError, diagnostics};

/// Whether an embedded cluster was only ever opened by commands that stored nothing in it.
pub(crate) async fn is_unused(database: &Database) -> Result<bool, DatabaseError> {
    let sql = "SELECT NOT (EXISTS (SELECT FROM storages) OR EXISTS (SELECT FROM tokens)
                        OR EXISTS (SELECT FROM pg_database WHERE datname = 'surehook_receive'))";
    Ok(diagnostics::is_empty(database).await? && database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}

/// Repositories in a storage on which no server has started although one has on another: the name, and the node.
pub(crate) async fn unserved_repositories(database: &Database) -> Result<Vec<(String, String)>, DatabaseError> {
    // Only `serve` sets public_url.
    let sql = "SELECT r.name, s.node FROM repositories AS r JOIN storages AS s USING (storage_id)
                WHERE r.state = 'active' AND s.public_url IS NULL AND EXISTS (SELECT FROM storages WHERE public_url IS NOT NULL)
                ORDER BY r.name LIMIT 20";
    let rows = database.session().await?.query(sql, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// Whether the server flushes to disk. No session can override this setting.
pub(crate) async fn has_fsync(database: &Database) -> Result<bool, DatabaseError> {
    Ok(database.session().await?.query_one("SELECT current_setting('fsync')::boolean", &[]).await?.try_get(0)?)
}
