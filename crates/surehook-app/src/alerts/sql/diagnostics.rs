//! The facts about the database as a whole, for `doctor`.

use jiff::Timestamp;
use surehook_runtime::migrate::PARTITION_RANGES;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

/// A snapshot of the database.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    /// Version of the server.
    pub server_version: String,
    /// The newest applied migration.
    pub schema_version: Option<String>,
    /// Names of paused endpoints.
    pub endpoints_paused: Vec<String>,
    /// The number of future weeks that have partitions.
    pub weeks_ahead: i32,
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
        server_version, schema_version, endpoints_paused, weeks_ahead, oldest_transaction_s, now,
    }))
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
    database.session().await?.fetch_column(&LIST_UNSAFE_GRANTS, &[]).await
}

/// The id and name of each endpoint that got the refs of reviews by default before an upgrade. Ordered by name.
pub async fn with_former_review_refs(client: &impl Sql) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_WITH_FORMER_REVIEW_REFS = "
        SELECT endpoint_id, name FROM endpoints
         WHERE had_review_refs AND format = 'native' AND NOT outbox_sends_nothing(send) AND state <> 'removed'
         ORDER BY name"
    );
    client.fetch_pairs(&LIST_WITH_FORMER_REVIEW_REFS, &[]).await
}
