//! `surehook migrate`, its printed script, and a start without DDL.

use std::process::{Command, Stdio};

use surehook_testkit::prerequisite;

use super::{OBJECTS_IN_PUBLIC, create_role, empty_world, execute, install_release, run, subscribe, url_as};
use crate::databases::{assert_mentions, exits};
use crate::world::{World, payloads};

/// psql's exit code for an error in a script.
const SCRIPT_FAILED: i32 = 3;

#[track_caller]
fn psql(world: &World, code: i32, script: &str) -> String {
    let file = world.data().join("script.sql");
    std::fs::write(&file, script).unwrap();
    exits(code, Command::new("psql").args(["-Xq", "-vON_ERROR_STOP=1", "-d", world.database.url(), "-f"]).arg(file))
}

async fn delivers_without_ddl(world: &World, schema: &str) {
    let forbid =
        "CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'DDL: %', tg_tag; END $$;
                  CREATE EVENT TRIGGER forbid ON ddl_command_start EXECUTE FUNCTION forbid()";
    execute(world, forbid).await;
    let receiver = subscribe(world).await;
    let _server = world.serve();
    execute(world, &format!("SELECT {schema}.outbox_enqueue('T', 'a', '1')")).await;
    assert_eq!(payloads(&receiver.wait_for(1).await), [1]);
}

#[tokio::test]
async fn start_without_pending_migrations_needs_no_ddl_or_ownership() {
    let mut world = empty_world(None).await;
    world.run(&["migrate"]);
    let role = create_role(&world, "operator", "GRANT pg_read_all_data, pg_write_all_data TO ROLE").await;
    world.database_url = url_as(&world, &role);
    delivers_without_ddl(&world, "public").await;
}

#[tokio::test]
async fn a_script_printed_without_a_database_installs_and_can_be_repeated() {
    if !prerequisite::programs(&["psql"]) {
        return;
    }
    let world = empty_world(Some("Hooks")).await;
    let print = |arguments: &[&str]| exits(0, world.command("", arguments).env_remove("SUREHOOK_DATABASE_URL"));
    let script = print(&["migrate", "--print"]);
    assert_eq!(std::fs::read_dir(world.data()).unwrap().count(), 0);
    assert_eq!(world.run(&["migrate", "--print"]), script);
    assert_eq!(world.count("SELECT count(*) FROM pg_namespace WHERE nspname = 'Hooks'").await, 0);
    let inside_another_migration = format!("BEGIN; CREATE TABLE half_done (); {script}");
    assert_mentions(&psql(&world, SCRIPT_FAILED, &inside_another_migration), &["its own connection"]);
    psql(&world, 0, &script);
    psql(&world, 0, &script);
    psql(&world, 0, &print(&["migrate", "--print", "--receiver", "--schema", "inbox"]));
    assert_eq!(world.json(&["migrate", "--receiver", "--schema", "inbox"])["applied"], 0);
    assert_eq!(world.run(&["migrate", "--print"]), "-- The schema is up to date.\n");
    assert_eq!(world.count(OBJECTS_IN_PUBLIC).await, 0);
    delivers_without_ddl(&world, "\"Hooks\"").await;

    execute(&world, r#"INSERT INTO "Hooks".surehook_migrations VALUES ('outbox', '29990101_future', '')"#).await;
    assert_mentions(&psql(&world, SCRIPT_FAILED, &script), &["29990101_future"]);
    assert_mentions(&run(&world, 1, &["migrate", "--print"]), &["newer"]);
}

#[tokio::test]
async fn an_administrator_upgrades_with_the_pending_script_and_ownership_is_kept() {
    if !prerequisite::programs(&["psql"]) {
        return;
    }
    let (mut world, other) = (empty_world(None).await, empty_world(None).await);
    let owner = create_role(&world, "owner", "GRANT CREATE ON SCHEMA public TO ROLE").await;
    world.database_url = url_as(&world, &owner);
    install_release(&world.database_url).await;
    let script = world.run(&["migrate", "--print"]);
    assert!(!script.contains("CREATE TABLE endpoints"));
    assert_mentions(&psql(&other, SCRIPT_FAILED, &script), &["does not match"]);
    assert_eq!(other.count(OBJECTS_IN_PUBLIC).await, 0);
    psql(&world, 0, &script);
    assert_eq!(world.count("SELECT count(DISTINCT tableowner) FROM pg_tables WHERE schemaname = 'public'").await, 1);
    delivers_without_ddl(&world, "public").await;
}

#[tokio::test]
async fn commands_that_migrate_warn_about_a_process_that_is_too_old() {
    let world = empty_world(None).await;
    install_release(&world.database_url).await;
    let worker = "INSERT INTO outbox_workers (worker_id, node, heartbeat_at)
                  VALUES (gen_random_uuid(), 'old-host', now() + interval '1 hour')";
    execute(&world, worker).await;
    // The first `migrate` applies the migrations.
    for (arguments, warnings) in
        [(&["migrate", "--print"][..], 1), (&["migrate"], 1), (&["token", "list"], 0), (&["migrate", "--json"], 1)]
    {
        let output = world.command(&world.database_url, arguments).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{arguments:?}: {errors}");
        let found = errors.matches("warning: old-host runs surehook 0.2.0 or earlier").count();
        assert_eq!(found, warnings, "{arguments:?}: {errors}");
        assert!(!String::from_utf8(output.stdout).unwrap().contains("old-host"), "{arguments:?}");
    }
}

#[tokio::test]
async fn concurrent_runs_create_the_schema_once() {
    let world = empty_world(Some("hooks")).await;
    let start = |_| world.command(&world.database_url, &["migrate", "--json"]).stdout(Stdio::piped()).spawn().unwrap();
    let applied = [(); 4].map(start).map(|child| {
        let output: serde_json::Value = serde_json::from_slice(&child.wait_with_output().unwrap().stdout).unwrap();
        output["applied"].as_i64().unwrap()
    });
    assert_eq!(applied.iter().sum::<i64>(), world.count("SELECT count(*) FROM hooks.surehook_migrations").await);
}

#[tokio::test]
async fn a_missing_current_partition_is_created() {
    let world = empty_world(Some("hooks")).await;
    world.run(&["migrate"]);
    let drop_current = r#"DO $$ BEGIN
        EXECUTE 'DROP TABLE hooks.outbox_events' || to_char(now() AT TIME ZONE 'UTC', '_IYYY"w"IW'); END $$"#;
    execute(&world, drop_current).await;
    assert_eq!(world.json(&["migrate"])["applied"], 0);
    execute(&world, "SELECT hooks.outbox_enqueue('T', 'a', '1')").await;
}

#[tokio::test]
async fn an_upgrade_names_the_alert_endpoints_that_lose_the_notices() {
    let world = super::world_before(empty_world(None).await, "m0340_named_notices").await;
    let endpoints = "
        INSERT INTO endpoints (name, url, secret, format, event_types, owner, aggregate_group) VALUES
            ('native-ops', 'http://127.0.0.1:9/', 's3cret', 'native', '{surehook.alert}', NULL, NULL),
            ('slack-ops', 'http://127.0.0.1:9/', 's3cret', 'slack', '{surehook.alert}', NULL, NULL),
            ('customer', 'http://127.0.0.1:9/', 's3cret', 'native', '{order.paid}', 'acme', 'acme')";
    execute(&world, endpoints).await;

    let output = run(&world, 0, &["migrate"]);
    assert_mentions(&output, &["native-ops", "surehook.endpoint.disabled"]);
    assert!(!output.contains("slack-ops"), "{output}");
}
