//! A mistyped or mismatched location never looks like success.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use surehook_outbox::Outbox;
use surehook_testkit::postgres;

use super::{assert_mentions, exits};
use crate::world::World;

#[tokio::test]
async fn a_mistyped_data_directory_is_reported_and_pg_variables_do_not_affect_it() {
    let world = World::new().await;
    std::fs::set_permissions(world.data(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let (typo, backup) = (world.data().join("typo"), world.data().join("backup"));
    let run = |code, arguments: &[&str]| {
        let mut command = world.command("", arguments);
        command.env_remove("SUREHOOK_DATABASE_URL").env("SUREHOOK_DATA", &typo).current_dir(world.data());
        command.envs([("PGPORT", "1"), ("PGSERVICE", "absent"), ("PGOPTIONS", "-x"), ("PGCHANNELBINDING", "require")]);
        exits(code, &mut command)
    };
    let missing = ["no surehook installation", typo.to_str().unwrap()];
    for arguments in
        [&["doctor"][..], &["backup", "backup"], &["alert", "list", "--json"], &["job", "show", "abcdef12"]]
    {
        assert_mentions(&run(1, arguments), &missing);
        assert!(!typo.exists() && !backup.exists());
    }
    assert_mentions(&run(0, &["repo", "create", "app"]), &missing);
    run(0, &["doctor"]);
    assert!(!run(0, &["backup", "backups/nightly/1"]).contains("warning"));
    assert!(world.data().join("backups/nightly/1").is_dir(), "missing parents are created");
}

#[tokio::test]
#[ignore = "long: creates an embedded cluster"]
async fn a_command_beside_a_starting_server_does_not_report_a_missing_installation() {
    let world = World::new().await;
    std::fs::set_permissions(world.data(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let data = world.data().join("new");
    std::fs::create_dir(&data).unwrap();
    let command = |arguments: &[&str]| {
        let mut command = world.command("", arguments);
        command.env_remove("SUREHOOK_DATABASE_URL").env("SUREHOOK_DATA", &data);
        command
    };
    assert_mentions(&exits(1, &mut command(&["repo", "list"])), &["no surehook installation"]);

    // A server holds this lock while it creates the cluster and the tables.
    let server = std::fs::File::open(&data).unwrap();
    server.lock_shared().unwrap();
    let list = command(&["repo", "list"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    exits(0, &mut command(&["migrate"]));
    server.unlock().unwrap();
    let output = list.wait_with_output().unwrap();
    assert_eq!((output.status.code(), String::from_utf8(output.stderr).unwrap().as_str()), (Some(0), ""));
}

#[tokio::test]
async fn a_command_that_reads_adds_nothing_to_an_embedded_cluster() {
    let world = World::new().await;
    std::fs::set_permissions(world.data(), std::fs::Permissions::from_mode(0o755)).unwrap();
    let data = world.data().join("data");
    let command = |arguments: &[&str]| {
        let mut command = world.command("", arguments);
        command.env_remove("SUREHOOK_DATABASE_URL").env("SUREHOOK_DATA", &data);
        command
    };
    let count_databases = || std::fs::read_dir(data.join("postgres/base")).unwrap().count();
    let mut server = world.start_command(&mut command(&["serve", "--listen", "127.0.0.1:0"]));
    let before = count_databases();

    for arguments in [&["receive", "list"][..], &["repo", "list", "--schema", "typo"]] {
        assert_mentions(&exits(1, &mut command(arguments)), &["no surehook installation"]);
    }
    assert_eq!(count_databases(), before);
    server.signal("TERM");
    server.ended().await;
}

#[tokio::test]
async fn a_command_that_reads_adds_no_tables_to_another_programs_database() {
    let (world, library) = (World::new().await, postgres::empty_database().await);
    Outbox::connect(library.url()).await.unwrap().migrate().await.unwrap();
    let run = |code, arguments: &[&str]| exits(code, &mut world.command(library.url(), arguments));
    let sql = library.client().await;
    let count_tables = async || sql.query("SELECT FROM pg_tables", &[]).await.unwrap().len();
    let before = count_tables().await;

    for arguments in [&["endpoint", "list"][..], &["doctor"]] {
        assert_mentions(&run(1, arguments), &["outbox library", "surehook migrate"]);
    }
    assert_mentions(&run(1, &["receive", "list"]), &["no surehook installation"]);
    assert_eq!(count_tables().await, before);

    run(0, &["migrate"]);
    run(0, &["endpoint", "list"]);
}

#[tokio::test]
async fn an_empty_database_is_reported() {
    let (world, empty) = (World::new().await, postgres::empty_database().await);
    let run = |code, arguments: &[&str]| exits(code, world.command(empty.url(), arguments).current_dir(world.data()));
    let missing = ["no surehook installation", empty.name()];
    for arguments in [&["doctor"][..], &["backup", "backup"], &["alert", "list"], &["export"], &["receive", "list"]] {
        assert_mentions(&run(1, arguments), &missing);
    }
    let tables = "SELECT FROM pg_tables WHERE schemaname = 'public'";
    assert!(empty.client().await.query(tables, &[]).await.unwrap().is_empty());

    assert_mentions(&run(0, &["token", "create", "--admin"]), &missing);
    run(0, &["alert", "list"]);
}

#[tokio::test]
async fn only_a_server_adds_a_data_directory_to_a_database() {
    let (production, laptop) = (World::new().await, World::new().await);
    production.run(&["repo", "create", "real"]);
    let bare = laptop.git.init_bare("bare.git").await;
    let run = |code, arguments: &[&str]| {
        exits(code, laptop.command(&production.database_url, arguments).current_dir(laptop.data()))
    };
    for arguments in [
        &["repo", "create", "x"][..],
        &["repo", "delete", "real", "--yes"],
        &["repo", "import", bare.path().to_str().unwrap(), "--name", "x"],
        &["backup", "backup"],
        &["doctor", "--data", "typo"],
    ] {
        assert_mentions(&run(1, arguments), &[production.data().to_str().unwrap(), "--data"]);
    }
    assert_eq!(production.count("SELECT count(*) FROM storages").await, 1);
    assert_mentions(&run(0, &["repo", "list"]), &["real"]);
    let _second_server = laptop.serve_with(&production.database_url);
    run(0, &["repo", "create", "x"]);
    assert_mentions(&run(1, &["doctor"]), &["no server is known to host real"]);
}

#[tokio::test]
async fn inspecting_builds_refuses_a_selected_server_instead_of_creating_a_cluster() {
    let world = World::new().await;
    let (config, data) = (world.data().join("surehook.toml"), world.data().join("local"));
    std::fs::write(&config, format!("data_dir = {data:?}\n")).unwrap();
    for arguments in [&["receive", "list"][..], &["receive", "log", "1"]] {
        let mut command = world.command("", arguments);
        command.env_remove("SUREHOOK_DATABASE_URL").env_remove("SUREHOOK_DATA").env("SUREHOOK_CONFIG", &config);
        // The command is refused before it connects.
        assert_mentions(&exits(1, command.env("SUREHOOK_SERVER", "http://127.0.0.1:9")), &["SUREHOOK_SERVER"]);
        assert!(!data.exists());
    }
}
