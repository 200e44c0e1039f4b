//! The facts about the database as a whole, for `doctor`.

use jiff::Timestamp;
use surehook_runtime::migrate::PARTITION_RANGES;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

/// A snapshot of the outbox and its database.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    /// Version of the server.
    pub server_version: String,
    /// The newest applied migration.
    pub schema_version: Option<String>,
    /// Names of paused endpoints.
    pub endpoints_paused: Vec<String>,
    /// Dead letters that wait for an operator.
    pub dead_letters: i64,
    /// Deliveries that have not ended, plus published events that await fan-out.
    pub pending: i64,
    /// When the oldest of them was enqueued (of the heads of 10,000 lanes).
    pub oldest_pending_at: Option<Timestamp>,
    /// Lanes blocked by a dead letter.
    pub lanes_blocked: i64,
    /// The number of future weeks that have partitions.
    pub weeks_ahead: i32,
    /// Workers with a heartbeat in the last 15 s.
    pub workers: i64,
    /// The age of the oldest open transaction in the database, in seconds.
    pub oldest_transaction_s: f64,
    /// Now, by the database's clock.
    pub now: Timestamp,
}

/// Reads the snapshot in one statement.
pub async fn health(database: &Database) -> Result<Health, DatabaseError> {
    let session = database.session().await?;
    statement!(READ_HEALTH = include_str!("diagnostics_health.sql"), PARTITION_RANGES);
    let row = session.fetch_one(&READ_HEALTH, &[]).await?;
    Ok(read_row!(row => Health {
        server_version, schema_version, endpoints_paused, dead_letters, pending, oldest_pending_at, lanes_blocked,
        weeks_ahead, workers, oldest_transaction_s, now,
    }))
}

/// The running workers that make no progress: the node, and the loop that hangs or fails.
pub async fn stalled_workers(database: &Database) -> Result<Vec<(String, String)>, DatabaseError> {
    statement!(
        LIST_STALLED_WORKERS = "
        SELECT DISTINCT node, stalled FROM outbox_workers
         WHERE stalled IS NOT NULL AND heartbeat_at > now() - interval '15 s' ORDER BY node LIMIT 100"
    );
    let rows = database.session().await?.fetch_all(&LIST_STALLED_WORKERS, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// REVOKE statements for the privileges that let every role act as the owner of the outbox.
pub async fn unsafe_public_grants(database: &Database) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_UNSAFE_GRANTS = "
        WITH home AS (SELECT relnamespace::regnamespace AS schema FROM pg_class WHERE oid = 'outbox_lanes'::regclass)
        SELECT format('REVOKE CREATE ON SCHEMA %s FROM PUBLIC;', schema) FROM home
         WHERE has_schema_privilege('public', schema, 'CREATE')
        UNION ALL
        SELECT format('REVOKE EXECUTE ON FUNCTION %s.%I FROM PUBLIC;', schema, proname)
          FROM home JOIN pg_proc AS p ON pronamespace = schema
         WHERE prosecdef AND starts_with(proname, 'outbox_') AND has_function_privilege('public', p.oid, 'EXECUTE')"
    );
    let rows = database.session().await?.fetch_all(&LIST_UNSAFE_GRANTS, &[]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The id and name of each endpoint that got the refs of reviews by default before an upgrade. Ordered by name.
pub async fn with_former_review_refs(client: &impl Sql) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_WITH_FORMER_REVIEW_REFS = "
        SELECT endpoint_id, name FROM endpoints
         WHERE had_review_refs AND format = 'native' AND send <> 'never' AND state <> 'removed' ORDER BY name"
    );
    let rows = client.fetch_all(&LIST_WITH_FORMER_REVIEW_REFS, &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
