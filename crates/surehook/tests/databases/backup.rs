//! Backups of external databases: the right server, all connection settings, and no unreported omission.

use surehook_testkit::postgres::{self, Cluster, Settings, connect};

use super::{assert_mentions, exits};
use crate::world::{World, script};

#[tokio::test]
#[ignore = "long: creates a cluster and its replica"]
async fn a_paused_standby_is_never_dumped() {
    let (world, primary) = (World::new().await, Cluster::start(Settings::default()).await);
    let run =
        |code, url: &str, arguments: &[&str]| exits(code, world.command(url, arguments).current_dir(world.data()));
    run(0, &primary.url("postgres"), &["repo", "create", "early"]);
    let standby = primary.replica().await;
    connect(&standby.url("postgres")).await.batch_execute("SELECT pg_wal_replay_pause()").await.unwrap();
    run(0, &primary.url("postgres"), &["repo", "create", "recent"]);
    let hosts = [&standby, &primary].map(|cluster| cluster.data().parent().unwrap().display().to_string()).join(",");
    let both = format!("host={hosts} user=postgres dbname=postgres");
    run(0, &format!("{both} target_session_attrs=read-write"), &["backup", "backup"]);
    let empty = postgres::empty_database().await;
    run(0, empty.url(), &["restore", "backup", "--data", "restored"]);
    assert_mentions(&run(0, empty.url(), &["repo", "list"]), &["recent"]);
    assert_mentions(&run(1, &both, &["backup", "stale"]), &["target_session_attrs=read-write"]);
}

#[tokio::test]
async fn pg_dump_from_a_client_only_installation_is_used() {
    let world = World::new().await;
    let version = world.count("SELECT current_setting('server_version_num')::bigint / 10000").await;
    let text = format!(
        "#!/bin/sh\n[ \"$1\" = --version ] && echo 'pg_dump (PostgreSQL) {version}.1' && exit\n\
         echo \"client only: $PGOPTIONS $*\" >&2\nexit 1\n"
    );
    script(world.data(), "pg_dump", &text);
    let url = format!("{} password=s3cret options=-cwork_mem=9MB keepalives_idle=7", world.database_url);
    let error =
        exits(1, world.command(&url, &["backup", "backup"]).current_dir(world.data()).env("PATH", world.data()));
    assert_mentions(&error, &["client only", "work_mem=9MB", "keepalives_idle=7"]);
    assert!(!error.contains("s3cret") && !world.data().join("backup").exists(), "{error}");
}

#[tokio::test]
async fn omitted_repositories_fail_the_backup_unless_accepted() {
    let (world, other) = (World::new().await, World::new().await);
    other.command(&world.database_url, &["repo", "create", "remote"]).output().unwrap();
    drop(world.serve());
    for name in ["kept", "lost"] {
        world.run(&["repo", "create", name]);
    }
    std::fs::remove_dir_all(world.data().join("repositories/lost.git")).unwrap();
    let run =
        |code, url: &str, arguments: &[&str]| exits(code, world.command(url, arguments).current_dir(world.data()));
    assert_mentions(&run(1, &world.database_url, &["backup", "one"]), &["lacks 2 hosted repositories", "--partial"]);
    let accepted = world.json(&["backup", world.data().join("two").to_str().unwrap(), "--partial"]);
    assert_eq!(accepted["omitted"], serde_json::json!(["lost", "remote"]));
    let empty = postgres::empty_database().await;
    assert_mentions(&run(1, empty.url(), &["restore", "one", "--data", "restored"]), &["incomplete"]);
    run(0, empty.url(), &["restore", "one", "--data", "restored", "--partial"]);
    assert!(world.data().join("restored/repositories/kept.git/HEAD").exists());
}
