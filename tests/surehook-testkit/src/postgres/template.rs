//! Prepares a template database and its clones. Most of a test's time in PostgreSQL goes into new
//! connections, which read the catalog and plan each statement for every partition.

use super::{Client, connect, run};

/// Creates partitions for four weeks ahead instead of eight, now and later. `doctor` expects at least three.
const SHORTEN_PARTITIONS: &str = "DO $$
DECLARE
    definition text := pg_get_functiondef('outbox_ensure_partitions'::regproc);
BEGIN
    ASSERT definition LIKE '%weeks_ahead integer DEFAULT 8%';
    EXECUTE replace(definition, 'weeks_ahead integer DEFAULT 8', 'weeks_ahead integer DEFAULT 4');
    EXECUTE (SELECT 'DROP TABLE ' || string_agg(partition, ', ') FROM outbox_partitions
              WHERE starts_at > now() + interval '4 weeks');
END $$";

/// Halves the future partitions of the outbox at `url`. Tests that migrate an empty database keep all of them.
pub async fn shorten_partitions(url: &str) {
    let client = connect(url).await;
    run(&client, SHORTEN_PARTITIONS).await;
    client.close().await;
}

/// Keeps workers from refusing the clone of a template as a copy. `outbox_accept_copy` would also record a restore, which
/// changes the meaning of a 409 response.
pub(super) async fn make_original(url: &str) {
    let statement = "DO $$ BEGIN
        IF to_regproc('outbox_location') IS NOT NULL THEN UPDATE outbox_identity SET home = outbox_location(); END IF;
    END $$";
    let client = connect(url).await;
    run(&client, statement).await;
    client.close().await;
}

/// Removes the dead rows that migrations leave in the catalog, and gathers its statistics. Other tables stay as they
/// are, because tests depend on tables that were never vacuumed.
pub(super) async fn compact_catalog(client: &Client) {
    let tables =
        "pg_attribute, pg_class, pg_constraint, pg_depend, pg_description, pg_index, pg_inherits, pg_proc, pg_type";
    run(client, &format!("VACUUM (FULL, ANALYZE) {tables}")).await;
}
