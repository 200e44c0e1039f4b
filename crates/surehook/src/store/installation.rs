//! Queries that show whether a database holds an installation, and whether that installation can deliver.

use surehook_outbox::store::{Database, DatabaseError};

/// Whether an embedded cluster was only ever opened by commands that stored nothing in it.
pub(crate) async fn is_unused(database: &Database) -> Result<bool, DatabaseError> {
    let sql = "SELECT NOT (EXISTS (SELECT FROM storages) OR EXISTS (SELECT FROM endpoints) OR EXISTS (SELECT FROM tokens)
                        OR EXISTS (SELECT FROM outbox_events) OR EXISTS (SELECT FROM pg_database WHERE datname = 'surehook_receive'))";
    Ok(database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}

/// Fails if privileges or a publication prevent the writes that delivery needs. Changes no row.
pub(crate) async fn probe_writes(database: &Database) -> Result<(), DatabaseError> {
    let sql = "SET LOCAL lock_timeout = '10s';
               UPDATE outbox_lanes SET epoch = epoch WHERE false;
               UPDATE outbox_workers SET heartbeat = heartbeat WHERE false;
               INSERT INTO outbox_attempts (lane_id) SELECT 0 WHERE false";
    database.session().await?.batch_execute(sql).await
}

/// The running workers that make no progress: the node, and the loop that hangs or fails.
pub(crate) async fn stalled_workers(database: &Database) -> Result<Vec<(String, String)>, DatabaseError> {
    let sql = "SELECT DISTINCT node, stalled FROM outbox_workers
                WHERE stalled IS NOT NULL AND heartbeat_at > now() - interval '15 s' ORDER BY node LIMIT 100";
    let rows = database.session().await?.query(sql, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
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

/// Makes earlier asynchronous commits durable, by committing a write that changes no value.
pub(crate) async fn flush_commits(database: &Database) -> Result<(), DatabaseError> {
    database.session().await?.batch_execute("UPDATE surehook_migrations SET applied_at = applied_at").await
}

/// REVOKE statements for the privileges that let every role act as the owner of the outbox.
pub(crate) async fn unsafe_public_grants(database: &Database) -> Result<Vec<String>, DatabaseError> {
    let sql = "WITH home AS (SELECT relnamespace::regnamespace AS schema FROM pg_class WHERE oid = 'outbox_lanes'::regclass)
               SELECT format('REVOKE CREATE ON SCHEMA %s FROM PUBLIC;', schema) FROM home
                WHERE has_schema_privilege('public', schema, 'CREATE')
               UNION ALL
               SELECT format('REVOKE EXECUTE ON FUNCTION %s.%I FROM PUBLIC;', schema, proname)
                 FROM home JOIN pg_proc AS p ON pronamespace = schema
                WHERE prosecdef AND starts_with(proname, 'outbox_') AND has_function_privilege('public', p.oid, 'EXECUTE')";
    let rows = database.session().await?.query(sql, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}
