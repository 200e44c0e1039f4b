//! Default privileges, which are meant for an application's tables, reach nothing that surehook creates.

use std::process::Command;

use surehook_runtime::Database;
use surehook_runtime::migrate::{Migration, migrate};
use surehook_testkit::prerequisite;

use super::{assert_denied, connect_as, create_role, empty_world, execute, findings, run, url_as, world_before};
use crate::databases::{assert_mentions, exits};
use crate::world::World;

const READ_BY_DEFAULT: &str = "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO ROLE;
                               ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON SEQUENCES TO ROLE";

/// What Supabase gives its role for anonymous clients.
const ALL_BY_DEFAULT: &str = "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO ROLE;
                              ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON SEQUENCES TO ROLE;
                              ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON FUNCTIONS TO ROLE";

/// What those default privileges have left in an installation of an earlier release.
const GRANTED_BY_DEFAULT: &str = "GRANT ALL ON ALL TABLES IN SCHEMA public TO ROLE;
                                  GRANT ALL ON ALL SEQUENCES IN SCHEMA public TO ROLE;
                                  GRANT ALL ON ALL FUNCTIONS IN SCHEMA public TO ROLE";

const PUBLISH: &str = "SELECT outbox_publish('T', 'a', '1')";

/// The relations on which a role has any privilege, and the functions that it can run as their owner.
const ACCESSIBLE: &str = "
    SELECT relname::text FROM pg_class
     WHERE relnamespace = 'public'::regnamespace
       AND CASE WHEN relkind = 'S' THEN has_sequence_privilege($1::text::name, oid, 'USAGE, SELECT, UPDATE')
                WHEN relkind IN ('r', 'p', 'v')
                THEN has_table_privilege($1::text::name, oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, TRIGGER') END
    UNION ALL
    SELECT proname::text FROM pg_proc
     WHERE pronamespace = 'public'::regnamespace AND prosecdef AND has_function_privilege($1::text::name, oid, 'EXECUTE')";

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
}

async fn accessible(world: &World, role: &str) -> Vec<String> {
    world.sql.query(ACCESSIBLE, &[&role]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

#[tokio::test]
async fn a_new_installation_gives_a_role_with_default_privileges_only_what_it_is_granted() {
    let world = empty_world(None).await;
    let anon = create_role(&world, "anon", ALL_BY_DEFAULT).await;
    let shop = create_role(&world, "shop", ALL_BY_DEFAULT).await;
    execute(&world, "CREATE TABLE orders ()").await;

    run(&world, 0, &["migrate"]);
    run(&world, 0, &["migrate", "--receiver"]);
    execute(&world, "SELECT outbox_ensure_partitions(9)").await;
    assert_eq!(accessible(&world, &anon).await, ["orders"]);
    assert_denied(&connect_as(&world, &anon).await, "SELECT outbox_publish_json('T', 'a', '1')").await;

    execute(&world, &format!("GRANT EXECUTE ON FUNCTION outbox_publish TO {shop}")).await;
    connect_as(&world, &shop).await.batch_execute(PUBLISH).await.unwrap();
    assert!(findings(&world, &shop).iter().all(|finding| finding["result"] == "ok"));
    let producers = findings(&world, "can publish");
    assert!(producers[0]["found"].as_str().unwrap().ends_with(&format!(": {shop}")), "{producers:?}");
}

#[tokio::test]
async fn an_upgrade_keeps_the_right_to_publish_and_doctor_prints_how_to_end_it() {
    let world = world_before(empty_world(None).await, "m0290_unused_objects").await;
    let anon = create_role(&world, "anon", &format!("{ALL_BY_DEFAULT}; {GRANTED_BY_DEFAULT}")).await;
    let shop = create_role(&world, "shop", &format!("{ALL_BY_DEFAULT}; {GRANTED_BY_DEFAULT}")).await;
    execute(&world, "CREATE TABLE orders ()").await;

    run(&world, 0, &["migrate"]);
    let producer = connect_as(&world, &shop).await;
    producer.batch_execute(PUBLISH).await.unwrap();
    assert_denied(&producer, "TABLE repositories").await;

    let finding = findings(&world, &anon).remove(0);
    assert_eq!(finding["result"], "fail");
    let advice = finding["advice"].as_str().unwrap();
    let statements = advice.lines().map(|line| line.rsplit_once(": ").unwrap().1.replace("<role>", &shop));
    execute(&world, &statements.collect::<String>()).await;

    assert_eq!(accessible(&world, &anon).await, ["orders"]);
    assert_eq!(accessible(&world, &shop).await, ["orders", "outbox_publish"]);
    producer.batch_execute(PUBLISH).await.unwrap();
    assert!(findings(&world, &shop).iter().all(|finding| finding["result"] == "ok"));
}

#[tokio::test]
async fn a_recreated_function_keeps_its_grants_and_gets_no_others() {
    let create = "CREATE FUNCTION inbox_example() RETURNS integer SECURITY DEFINER RETURN 1;
                  REVOKE ALL ON FUNCTION inbox_example FROM PUBLIC";
    let recreate = "DROP FUNCTION inbox_example;
                    CREATE FUNCTION inbox_example(added integer DEFAULT 1) RETURNS integer SECURITY DEFINER RETURN 1;
                    REVOKE ALL ON FUNCTION inbox_example FROM PUBLIC";
    let migrations = [Migration { name: "1", sql: create }, Migration { name: "2", sql: recreate }];
    let world = empty_world(None).await;
    let anon = create_role(&world, "anon", ALL_BY_DEFAULT).await;
    let database = Database::connect(&world.database_url, "test", 1).unwrap();

    migrate(&database, "inbox", &migrations[..1]).await.unwrap();
    let caller = create_role(&world, "caller", "GRANT EXECUTE ON FUNCTION inbox_example TO ROLE").await;
    migrate(&database, "inbox", &migrations).await.unwrap();
    database.close().await;

    assert_eq!(accessible(&world, &caller).await, ["inbox_example"]);
    assert_eq!(accessible(&world, &anon).await, [""; 0]);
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
    let reader = create_role(&printed, "reader", ALL_BY_DEFAULT).await;
    let script = printed.data().join("script.sql");
    std::fs::write(&script, printed.run(&["migrate", "--print"])).unwrap();
    let output = exits(
        0,
        Command::new("psql").args(["-Xq", "-vON_ERROR_STOP=1", "-d", &printed.database_url, "-f"]).arg(script),
    );
    assert_eq!(accessible(&printed, &reader).await, [""; 0]);
    assert_mentions(&output, &[&reader, "pg_read_all_data"]);

    let backup = printed.data().join("backup").display().to_string();
    run(&printed, 0, &["backup", &backup]);
    let restored = empty_world(None).await;
    execute(&restored, &ALL_BY_DEFAULT.replace("ROLE", &reader)).await;
    let output = run(&restored, 0, &["restore", "--paused", &backup]);
    assert_eq!(accessible(&restored, &reader).await, [""; 0]);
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
        "GRANT SELECT ON ALL TABLES IN SCHEMA public TO {reader}, {manager};
         GRANT ALL ON ALL TABLES IN SCHEMA public TO {worker};
         GRANT INSERT, UPDATE ON endpoints TO {manager}; SELECT outbox_ensure_partitions();
         INSERT INTO outbox_workers (worker_id, node, role) VALUES (gen_random_uuid(), 'host', '{worker}')"
    );
    execute(&world, &sql).await;
    connect_as(&world, &reader).await.batch_execute("SELECT secret FROM endpoints").await.unwrap();

    assert_mentions(&run(&world, 0, &["migrate"]), &[&reader]);
    execute(&world, "SELECT outbox_ensure_partitions()").await;
    assert_reads_no_secrets(&world, &reader).await;
    connect_as(&world, &reader).await.batch_execute("TABLE outbox_events").await.unwrap();
    connect_as(&world, &worker).await.batch_execute("TABLE repositories").await.unwrap();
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
