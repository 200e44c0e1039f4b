//! Default privileges, which are meant for an application's tables, reach none of surehook's secrets.

use std::process::Command;

use surehook_testkit::prerequisite;

use super::{assert_denied, connect_as, create_role, empty_world, execute, findings, run, url_as, world_before};
use crate::databases::{assert_mentions, exits};
use crate::world::World;

const READ_BY_DEFAULT: &str = "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO ROLE;
                               ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON SEQUENCES TO ROLE";

/// Finds the relations with secrets by their columns, partitions included. A URL or a `:path` header can be a secret.
const READABLE_SECRETS: &str = "
    SELECT DISTINCT c.relname::text FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid
     WHERE c.relnamespace = 'public'::regnamespace AND c.relkind IN ('r', 'p', 'v')
       AND (a.attname ~ '^(secret|headers$|webhook_url$|code_hash$)' OR c.relname = 'tokens')
       AND has_table_privilege($1::text::name, c.oid, 'SELECT')";

async fn assert_reads_no_secrets(world: &World, role: &str) {
    let rows = world.sql.query(READABLE_SECRETS, &[&role]).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.get::<_, &str>(0))), Vec::<&str>::new());
    let client = connect_as(world, role).await;
    assert_denied(&client, "SELECT secret FROM endpoints").await;
    client.batch_execute("TABLE outbox_events; TABLE repositories").await.unwrap();
}

#[tokio::test]
async fn a_new_installation_keeps_its_secrets_and_says_what_a_backup_needs() {
    if !prerequisite::programs(&["pg_dump"]) {
        return;
    }
    let world = empty_world(None).await;
    let reader = create_role(&world, "reader", READ_BY_DEFAULT).await;

    let output = run(&world, 0, &["migrate"]);
    execute(&world, "SELECT outbox_ensure_partitions(9)").await;
    assert_reads_no_secrets(&world, &reader).await;
    assert_mentions(&output, &[&reader]);
    assert_eq!(findings(&world, &reader)[0]["result"], "ok");

    let remedy = output[output.find("GRANT").unwrap()..].split(';').next().unwrap();
    execute(&world, &remedy.replace("<role>", &reader)).await;
    exits(0, Command::new("pg_dump").args(["--file=/dev/null", "--no-sync", "--dbname", &url_as(&world, &reader)]));
    assert!(findings(&world, &reader).is_empty());
}

#[tokio::test]
async fn so_do_a_printed_and_a_restored_installation() {
    if !prerequisite::programs(&["psql", "pg_dump", "pg_restore"]) {
        return;
    }
    let printed = empty_world(None).await;
    let reader = create_role(&printed, "reader", READ_BY_DEFAULT).await;
    let script = printed.data().join("script.sql");
    std::fs::write(&script, printed.run(&["migrate", "--print"])).unwrap();
    let output = exits(
        0,
        Command::new("psql").args(["-Xq", "-vON_ERROR_STOP=1", "-d", &printed.database_url, "-f"]).arg(script),
    );
    assert_reads_no_secrets(&printed, &reader).await;
    assert_mentions(&output, &[&reader, "pg_read_all_data"]);

    let backup = printed.data().join("backup").display().to_string();
    run(&printed, 0, &["backup", &backup]);
    let restored = empty_world(None).await;
    execute(&restored, &READ_BY_DEFAULT.replace("ROLE", &reader)).await;
    let output = run(&restored, 0, &["restore", "--paused", &backup]);
    assert_reads_no_secrets(&restored, &reader).await;
    assert_mentions(&output, &[&reader, "pg_read_all_data"]);
}

#[tokio::test]
async fn an_upgrade_revokes_only_default_privileges_that_no_worker_uses() {
    let world = empty_world(None).await;
    let reader = create_role(&world, "reader", READ_BY_DEFAULT).await;
    let manager = create_role(&world, "manager", READ_BY_DEFAULT).await;
    let worker = create_role(&world, "worker", "ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO ROLE").await;
    let world = world_before(world, "m0200_unused_functions").await;
    let auditor = create_role(&world, "auditor", "GRANT SELECT ON endpoints TO ROLE").await;
    let sql = format!(
        "GRANT INSERT, UPDATE ON endpoints TO {manager}; SELECT outbox_ensure_partitions();
         INSERT INTO outbox_workers (worker_id, node, role) VALUES (gen_random_uuid(), 'host', '{worker}')"
    );
    execute(&world, &sql).await;
    connect_as(&world, &reader).await.batch_execute("SELECT secret FROM endpoints").await.unwrap();

    assert_mentions(&run(&world, 0, &["migrate"]), &[&reader]);
    execute(&world, "SELECT outbox_ensure_partitions()").await;
    assert_reads_no_secrets(&world, &reader).await;
    for role in [&manager, &worker, &auditor] {
        connect_as(&world, role).await.batch_execute("SELECT secret FROM endpoints").await.expect(role);
    }

    // An administrator's grant outlasts the next migration.
    let sql =
        format!("GRANT SELECT ON endpoints TO {reader}; DELETE FROM surehook_migrations WHERE name LIKE 'functions %'");
    execute(&world, &sql).await;
    run(&world, 0, &["migrate"]);
    connect_as(&world, &reader).await.batch_execute("SELECT secret FROM endpoints").await.unwrap();
}
