//! `--schema` keeps an installation apart from the application and from other installations.

use surehook_testkit::postgres::{self, Pgbouncer};

use super::{OBJECTS_IN_PUBLIC, create_role, empty_world, execute, run, subscribe, url_as};
use crate::databases::assert_mentions;
use crate::world::{World, payloads};

/// Pushes to one installation while another one, in `public`, shares the database.
async fn installations_are_independent(pooler: Option<&Pgbouncer>) {
    let (mut plain, mut named) = (World::new().await, World::new().await);
    if let Some(pooler) = pooler {
        plain.database_url = pooler.url(plain.database.name());
        plain.environment.push(("SUREHOOK_POOLER", "transaction".into()));
    }
    (named.database_url, named.environment) = (plain.database_url.clone(), plain.environment.clone());
    named.environment.push(("SUREHOOK_SCHEMA", "Team-B".into()));
    let (plain_receiver, named_receiver) = (subscribe(&plain).await, subscribe(&named).await);
    for schema in ["public", "\"Team-B\""] {
        let bounds = "FROM ('2025-12-29 00:00Z') TO ('2026-01-05 00:00Z')";
        let old = format!("CREATE TABLE {schema}.expired PARTITION OF {schema}.outbox_bodies FOR VALUES {bounds}");
        execute(&plain, &old).await;
    }
    // The other installation's alert lock must not stop this one's alerts.
    execute(&plain, "SELECT pg_advisory_lock(hashtext('surehook.alerts'))").await;
    let server = named.serve_alerting();
    let checkout = named.checkout(&named.repository(&server, "app")).await;
    checkout.commit("file", "text").await;
    checkout.ok(["push", "origin", "HEAD:refs/heads/main"]).await;
    assert_eq!(named_receiver.wait_for(1).await[0].header("x-event-type"), Some("RepositoryPushed"));
    plain.until("retention", "SELECT count(*) FROM pg_class WHERE relname = 'expired'").await;
    assert_eq!(plain.count("SELECT count(*) FROM public.expired").await, 0);
    assert_mentions(&run(&named, 0, &["doctor"]), &["workers: 1 running"]);

    let _other = plain.serve();
    execute(&plain, r#"SELECT outbox_enqueue('T', 'a', '1'), "Team-B".outbox_enqueue('T', 'a', '2')"#).await;
    assert_eq!(payloads(&plain_receiver.wait_for(1).await), [1]);
    assert_eq!(payloads(&named_receiver.wait_for(2).await[1..]), [2]);
    assert_eq!(plain.json(&["repo", "list"]), serde_json::json!([]));

    named_receiver.respond_to_all(surehook_testkit::receiver::MockResponse::status(400));
    named.run(&["endpoint", "set", "all", "--max-attempts", "1", "--retry-max-delay", "50ms"]);
    execute(&plain, r#"SELECT "Team-B".outbox_enqueue('T', 'b', '3')"#).await;
    plain.until("the alert", r#"SELECT count(*) FROM "Team-B".alerts WHERE kind = 'dead_letters'"#).await;
}

#[tokio::test]
async fn two_installations_share_a_database() {
    installations_are_independent(None).await;
}

#[tokio::test]
#[ignore = "long: the previous test again"]
async fn two_installations_share_a_transaction_pooler() {
    let Some(pooler) = Pgbouncer::start(postgres::shared().await, 6).await else { return };
    installations_are_independent(Some(&pooler)).await;
}

#[tokio::test]
async fn a_name_clash_leaves_nothing_behind_and_suggests_a_schema() {
    let function = "CREATE FUNCTION outbox_uuid_v7() RETURNS integer RETURN 1";
    for clash in ["CREATE TABLE tokens (id integer)", "CREATE TYPE alerts AS ENUM ()", function] {
        let world = empty_world(None).await;
        execute(&world, clash).await;
        let before = world.count(OBJECTS_IN_PUBLIC).await;
        let error = run(&world, 1, &["migrate"]);
        assert_eq!(world.count(OBJECTS_IN_PUBLIC).await, before);
        assert_mentions(&error, &["already exists", "--schema"]);
        run(&world, 0, &["migrate", "--schema", "surehook"]);
        assert_eq!(world.count(OBJECTS_IN_PUBLIC).await, before);
    }
}

#[tokio::test]
async fn a_forgotten_mistyped_or_invalid_schema_is_reported() {
    let world = empty_world(None).await;
    run(&world, 0, &["migrate", "--schema", "hooks"]);
    for command in [&["token", "list"][..], &["doctor"], &["migrate"], &["migrate", "--print"]] {
        assert_mentions(&run(&world, 1, command), &["--schema hooks"]);
    }
    assert_mentions(&run(&world, 1, &["doctor", "--schema", "hoks"]), &["no surehook installation", "hoks"]);
    for name in ["", "a,b", "a'b", "$user", "pg_temp", &"x".repeat(64)] {
        assert_mentions(&run(&world, 2, &["migrate", "--schema", name]), &["--schema"]);
    }
    assert_eq!(world.count("SELECT count(*) FROM pg_class WHERE relname = 'surehook_migrations'").await, 1);
    run(&world, 0, &["migrate", "--schema", "public"]);
    run(&world, 0, &["token", "list"]);
}

#[tokio::test]
async fn a_backup_holds_one_schema_and_restores_beside_other_tables() {
    let (mut source, mut target) = (empty_world(Some("Hooks")).await, empty_world(Some("Hooks")).await);
    for world in [&mut source, &mut target] {
        let owner = create_role(world, "owner", "CREATE TABLE tokens (id integer)").await;
        world.database_url = url_as(world, &owner);
        assert_mentions(&run(world, 1, &["migrate"]), &["GRANT CREATE ON DATABASE"]);
        execute(world, &format!(r#"CREATE SCHEMA "Hooks" AUTHORIZATION {owner}"#)).await;
    }
    let receiver = subscribe(&source).await;
    source.run(&["repo", "create", "app"]);
    execute(&source, r#"SELECT "Hooks".outbox_enqueue('T', 'a', '1')"#).await;
    let backup = source.data().join("backup");
    let backup = backup.to_str().unwrap();
    source.run(&["backup", backup]);

    assert_mentions(&run(&target, 1, &["restore", backup, "--schema", "other"]), &["--schema Hooks"]);
    target.run(&["restore", backup, "--resume"]);
    let open = "SELECT count(*) FROM pg_proc WHERE prosecdef AND has_function_privilege('public', oid, 'EXECUTE')";
    assert_eq!(target.count(open).await, 0);
    assert_eq!(target.count(OBJECTS_IN_PUBLIC).await, 1);

    execute(&target, r#"ALTER SCHEMA "Hooks" RENAME TO renamed"#).await;
    target.environment = vec![("SUREHOOK_SCHEMA", "renamed".into())];
    let _server = target.serve();
    execute(&target, "SELECT renamed.outbox_enqueue('T', 'a', '2')").await;
    assert_eq!(payloads(&receiver.wait_for(2).await), [1, 2]);
    target.run(&["repo", "show", "app"]);

    let without_schema = empty_world(Some("Hooks")).await;
    without_schema.run(&["restore", backup]);
    without_schema.run(&["repo", "show", "app"]);
}
