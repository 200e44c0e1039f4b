//! A mistyped or mismatched location never looks like success.

use std::os::unix::fs::PermissionsExt as _;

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
    let list = |code| {
        exits(
            code,
            world.command("", &["repo", "list"]).env_remove("SUREHOOK_DATABASE_URL").env("SUREHOOK_DATA", &data),
        )
    };
    assert_mentions(&list(1), &["no surehook installation"]);
    // A server takes this lock before it creates the cluster.
    let server = std::fs::File::open(&data).unwrap();
    server.lock_shared().unwrap();
    assert!(!list(0).contains("warning"));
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
