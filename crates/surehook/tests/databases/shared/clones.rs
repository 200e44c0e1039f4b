//! A physical clone sends nothing at its own address, while production continues after a restart or with a further one.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use surehook_testkit::postgres::{Cluster, Settings};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

use super::copies::until_logged;
use super::refused_copies::{add_pager, start_worker, switch_to, until_readiness, watchdog_option};
use super::{execute, findings, run, subscribe};
use crate::databases::assert_mentions;
use crate::world::{World, isolated_command, payloads};

async fn installed_in(cluster: &Cluster) -> World {
    let mut world = World::new().await;
    switch_to(&mut world, cluster.url("postgres")).await;
    run(&world, 0, &["migrate"]);
    world
}

#[tokio::test]
async fn a_base_backup_accepts_pushes_and_pages_once_until_it_is_confirmed() {
    let production = Cluster::start(Settings::default()).await;
    let mut world = installed_in(&production).await;
    let receiver = Receiver::accepting().await;
    world.endpoint("all", "*", &receiver.url("/"), &["--event-type", "push", "--event-type", "T"]);
    let mut original = world.serve();
    let url = world.repository(&original, "app");
    execute(&world, "SELECT outbox_publish('T', 'a', '1')").await;
    receiver.wait_for(1).await;
    original.signal("TERM");
    original.ended().await;

    // Production's open alert is none of the clone's business.
    let pager = add_pager(&world, "pager").await;
    execute(&world, "INSERT INTO alerts (kind, subject, details) VALUES ('drift', 'x', 'x')").await;
    let clone = production.replica().await;
    production.kill().await;
    clone.promote().await;
    switch_to(&mut world, clone.url("postgres")).await;

    let config = watchdog_option(&world, "database_unavailable_s = 1");
    let server = world.start_with(&world.database_url, &["serve", "--listen=127.0.0.1:0", &config]);
    let work = world.checkout(&url.replace(&original.address, &server.address)).await;
    for text in ["1", "2"] {
        work.commit("file", text).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    }
    assert_mentions(&until_readiness(&server, 200, "new address").await, &["restore --resume"]);
    let finding = findings(&world, "new address").remove(0);
    assert_eq!(finding["result"], "fail");
    assert_mentions(&finding["advice"].to_string(), &["restore --resume", "restore --paused"]);
    let page = payloads(&pager.wait_for(1).await).remove(0);
    assert_eq!((&page["kind"], &page["state"]), (&"database_away".into(), &"open".into()));
    assert_mentions(&page.to_string(), &["new address", "restore --resume", "address:"]);
    assert_eq!((receiver.requests().len(), pager.requests().len()), (1, 1));

    // After a restore, the first push would be outdated.
    world.run(&["restore", "--resume"]);
    receiver.wait_for(3).await;
    assert_eq!(world.count("SELECT count(*) FROM storages WHERE was_restored").await, 0);
    until_resolved(&pager).await;
}

async fn until_resolved(pager: &Receiver) {
    let is_resolve = |page: &serde_json::Value| page["kind"] == "database_away" && page["state"] == "resolved";
    eventually(DEADLINE, async || payloads(&pager.requests()).iter().any(is_resolve).then_some(())).await;
}

#[tokio::test]
async fn only_a_new_address_after_a_restart_makes_a_worker_wait() {
    let cluster = Cluster::start(Settings::default()).await;
    let mut world = installed_in(&cluster).await;
    let receiver = subscribe(&world).await;
    let pager = add_pager(&world, "pager").await;
    // Further slashes before the socket's directory make another address of the same server.
    let address = |slashes: usize| cluster.url("postgres").replace("host=", &format!("host={}", "/".repeat(slashes)));
    let trust = "[database]\ntrust_new_addresses = true";

    for (story, slashes, is_restarted, settings) in [
        ("the first address", 0, false, ""),
        ("a restart", 0, true, ""),
        ("a pooler is added", 1, false, ""),
        ("a restart behind the pooler", 1, true, ""),
        ("a trusted move", 2, true, trust),
    ] {
        println!("{story}");
        if is_restarted {
            cluster.restart().await;
        }
        switch_to(&mut world, address(slashes)).await;
        let mut worker = start_worker(&world, &watchdog_option(&world, settings));
        let sent = receiver.requests().len();
        execute(&world, "SELECT outbox_publish('T', 'a', '1')").await;
        receiver.wait_for(sent + 1).await;
        worker.signal("TERM");
        worker.ended().await;
    }

    // A command through a tunnel is not refused, and does not make its address known.
    switch_to(&mut world, address(3)).await;
    assert!(findings(&world, "new address").is_empty());
    cluster.restart().await;
    switch_to(&mut world, address(3)).await;
    let worker = start_worker(&world, &watchdog_option(&world, "database_unavailable_s = 1"));
    until_readiness(&worker, 503, "new address").await;
    pager.wait_for(1).await;

    let _known = world.start_with(&address(0), &["worker", "--listen=127.0.0.1:0"]);
    until_logged(&world, "restarting", 1).await;
    until_resolved(&pager).await;
    world.until("both workers", "SELECT (count(*) = 2)::integer::bigint FROM outbox_workers").await;
}

/// A snapshot of a data directory cannot be told from its original, and has no URL until a server runs.
#[test]
fn an_embedded_database_can_be_paused_before_a_server_starts() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), Permissions::from_mode(0o711)).unwrap();
    let run = |arguments: &[&str]| {
        let mut command = isolated_command();
        command.env_remove("SUREHOOK_DATABASE_URL").arg("--data").arg(directory.path().join("data"));
        let output = command.arg("--json").args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap()
    };

    run(&["repo", "create", "app"]);
    assert_eq!(run(&["restore", "--paused"])["was_paused"], false);
    assert_eq!(run(&["restore", "--resume"])["was_paused"], true);
}
