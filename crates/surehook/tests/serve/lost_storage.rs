//! Lost disks and machines: mirrors move to any server, and hosted repositories are restored or deleted.

use std::path::Path;
use std::process::Output;

use serde_json::Value;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

use crate::world::{Running, World, payloads};

const CONFIG: &str =
    "[scan]\nevery_s = 1\n[maintenance]\nevery_s = 1\n[worker]\npoll_ms = 100\n[alerts]\nevery_s = 1\n";
const ZERO: &str = "0000000000000000000000000000000000000000";

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Starts a server on a data directory below the world's.
fn serve(world: &World, data: &str) -> Running {
    let (config, data) = (world.data().join("surehook.toml"), world.data().join(data));
    std::fs::write(&config, CONFIG).unwrap();
    let arguments = ["serve", "--listen=127.0.0.1:0", "--config", text(&config), "--data", text(&data)];
    world.start_with(&world.database_url, &arguments)
}

async fn stop(mut server: Running) {
    server.signal("TERM");
    server.ended().await;
}

fn run_in(world: &World, data: &str, arguments: &[&str]) -> Output {
    world.command(&world.database_url, arguments).arg("--data").arg(world.data().join(data)).output().unwrap()
}

fn succeed(world: &World, data: &str, arguments: &[&str]) {
    let output = run_in(world, data, arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
}

fn fail(world: &World, data: &str, arguments: &[&str], reason: &str) {
    let output = run_in(world, data, arguments);
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
}

fn follow(world: &World, data: &str, upstream: &Checkout<'_>, name: &str) {
    let url = format!("file://{}", text(upstream.path()));
    succeed(world, data, &["repo", "follow", &url, "--name", name, "--interval=1s"]);
}

/// Waits for the event with this sequence number, and checks that it is the only new one and continues the chain.
async fn expect_event(world: &World, receiver: &Receiver, sequence: usize, update: [&str; 3]) -> Value {
    world.until_push_events(sequence as i64).await;
    // A stopped server may have sent a webhook without recording it.
    let events = eventually(DEADLINE, async || {
        let mut events = payloads(&receiver.requests());
        events.dedup_by_key(|event| event["sequence"].clone());
        (events.len() >= sequence).then_some(events)
    })
    .await;
    let (first, event) = (&events[0], &events[sequence - 1]);
    assert_eq!([&event["ref"], &event["before"], &event["after"]], update, "{}", world.log_tail());
    assert_eq!(event["sequence"], sequence);
    assert_eq!(event["sequence_epoch"], first["sequence_epoch"]);
    assert_eq!(event["repository"]["id"], first["repository"]["id"]);
    event.clone()
}

#[tokio::test]
async fn a_mirror_is_cloned_again_when_it_is_lost_damaged_or_outdated() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let upstream = world.git.init("upstream").await;
    let mut tip = upstream.commit("file", "0").await;
    upstream.ok(["tag", "v1"]).await;
    let server = serve(&world, "a");
    follow(&world, "a", &upstream, "app");
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let mut sequence = 0;
    let mut expect_commit = async |commit: String| {
        sequence += 1;
        let event = expect_event(&world, &receiver, sequence, ["refs/heads/main", &tip, &commit]).await;
        tip = commit;
        event
    };
    expect_commit(upstream.commit("file", "1").await).await;
    stop(server).await;
    assert_eq!(world.json(&["repo", "remotes", "app"])["status"], "unpolled");

    let (data, mirror) = (world.data().join("a"), world.data().join("a/repositories/app.git"));
    std::fs::rename(&data, world.data().join("old")).unwrap();
    upstream.commit("file", "2").await;
    let third = upstream.commit("file", "3").await;
    let server = serve(&world, "a");
    let event = expect_commit(third).await;
    assert_eq!((&event["forced"], event["commits"].as_array().unwrap().len()), (&Value::Bool(false), 2));
    world.until("one storage", "SELECT count(*) FROM storages").await;
    assert_eq!(world.count("SELECT count(*) FROM alerts WHERE kind LIKE 'storage%' OR kind LIKE 'repo%'").await, 0);

    std::fs::remove_file(mirror.join("refs/tags/v1")).unwrap();
    expect_commit(upstream.commit("file", "4").await).await;
    stop(server).await;

    upstream.ok(["commit", "--amend", "--message=rewritten"]).await;
    let server = serve(&world, "old");
    let event = expect_commit(upstream.ok(["rev-parse", "HEAD"]).await.trim().to_owned()).await;
    assert_eq!((&event["forced"], event["commits"].as_array().unwrap().len()), (&Value::Bool(true), 1));
    expect_commit(upstream.commit("file", "5").await).await;
    stop(server).await;

    // An empty upstream is no more a deletion for a new mirror than for an old one.
    std::fs::remove_dir_all(world.data().join("old/repositories/app.git")).unwrap();
    for name in ["refs/tags/v1", "refs/heads/main"] {
        upstream.ok(["update-ref", "-d", name]).await;
    }
    fail(&world, "old", &["repo", "fetch", "app"], "needs confirmation");
    assert_eq!(world.push_events().await, 5);
    succeed(&world, "old", &["repo", "fetch", "app", "--prune"]);
    assert_eq!(world.push_events().await, 7);
}

#[tokio::test]
#[ignore = "long: waits 15 s for the lock"]
async fn a_mirror_that_stays_locked_moves_to_another_server() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let upstream = world.git.init("upstream").await;
    let first = upstream.commit("file", "0").await;
    let _servers = (serve(&world, "a"), serve(&world, "b"));
    follow(&world, "a", &upstream, "app");
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let mirror = world.data().join("a/repositories/app.git");
    let lock = std::fs::File::create(mirror.join("surehook.lock")).unwrap();
    lock.lock().unwrap();

    let second = upstream.commit("file", "1").await;
    expect_event(&world, &receiver, 1, ["refs/heads/main", &first, &second]).await;
    assert!(mirror.exists(), "the holder of the lock may still write to it");
    lock.unlock().unwrap();
    eventually(DEADLINE, async || (!mirror.exists()).then_some(())).await;
}

#[tokio::test]
async fn servers_share_the_followed_repositories_and_each_can_manage_all() {
    let world = World::new().await;
    let upstream = world.git.init("upstream").await;
    upstream.commit("file", "0").await;
    let (first, _second) = (serve(&world, "a"), serve(&world, "b"));
    for name in ["one", "two"] {
        follow(&world, "a", &upstream, name);
    }
    world.until("one each", "SELECT (count(DISTINCT storage_id) = 2)::integer::bigint FROM repositories").await;
    let is_on_first = |name: &&str| world.data().join(format!("a/repositories/{name}.git")).exists();
    let kept = eventually(DEADLINE, async || {
        let mut kept = Vec::from_iter(["one", "two"].into_iter().filter(is_on_first));
        kept.pop().filter(|_| kept.is_empty())
    })
    .await;
    upstream.commit("file", "1").await;
    world.until_push_events(2).await;

    succeed(&world, "b", &["repo", "delete", kept]);
    succeed(&world, "b", &["repo", "undelete", kept, "--name=renamed"]);
    stop(first).await;
    upstream.commit("file", "2").await;
    world.until_push_events(4).await;
    assert_eq!(world.count("SELECT count(*) FROM repositories WHERE last_sequence = 2").await, 2);
}

#[tokio::test]
async fn hosted_repositories_of_a_lost_storage_are_restored_pushed_again_or_deleted() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let server = serve(&world, "a");
    for name in ["app", "unused"] {
        succeed(&world, "a", &["repo", "create", name]);
    }
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let token = world.json(&["token", "create", "--push=app"])["token"].as_str().unwrap().to_owned();
    let work = world.git.init("work").await;
    let push = async |server: &Running, refs: &str| {
        work.ok(["push", &format!("http://ci:{token}@{}/app.git", server.address), refs]).await;
    };
    let first = work.commit("file", "1").await;
    push(&server, "main").await;
    let backup = world.data().join("backup");
    succeed(&world, "a", &["backup", text(&backup)]);
    let second = work.commit("file", "2").await;
    push(&server, "main").await;
    push(&server, "main:refs/tags/v1").await;
    expect_event(&world, &receiver, 3, ["refs/tags/v1", ZERO, &second]).await;
    let served = || {
        let storages = world.json(&["storage", "list"]);
        let served = storages.as_array().unwrap().iter().find(|storage| storage["status"] == "served");
        served.unwrap()["storage_id"].as_str().unwrap().to_owned()
    };
    let lose = async |server: Running| {
        stop(server).await;
        std::fs::remove_dir_all(world.data().join("a")).unwrap();
    };
    let storage = served();
    fail(&world, "a", &["storage", "forget", &storage], "is serving");
    lose(server).await;

    succeed(&world, "a", &["repo", "delete", "unused"]);
    fail(&world, "a", &["repo", "restore", "app"], "storage forget");
    for arguments in [&["doctor"][..], &["repo", "restore", "--all"]] {
        let output = run_in(&world, "a", arguments);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(text.contains("storage forget"), "{arguments:?}: {text}");
    }
    succeed(&world, "a", &["storage", "forget", &storage]);
    succeed(&world, "a", &["repo", "restore", "--all", "--from", text(&backup)]);
    fail(&world, "a", &["repo", "restore", "app"], "still has its files");
    let server = serve(&world, "a");
    assert!(work.ok(["ls-remote", text(&world.data().join("a/repositories/app.git"))]).await.contains(&first));
    push(&server, "main:refs/tags/v1").await;
    let third = work.commit("file", "3").await;
    push(&server, "main").await;
    assert_eq!(expect_event(&world, &receiver, 4, ["refs/heads/main", &second, &third]).await["forced"], false);

    let storage = served();
    lose(server).await;
    succeed(&world, "a", &["storage", "forget", &storage]);
    let server = serve(&world, "a");
    succeed(&world, "a", &["repo", "create", "app"]);
    push(&server, "main").await;
    push(&server, &format!("{second}:refs/tags/v1")).await;
    push(&server, ":refs/tags/v1").await;
    expect_event(&world, &receiver, 5, ["refs/tags/v1", &second, ZERO]).await;
    assert_eq!(world.json(&["storage", "list"]).as_array().unwrap().len(), 1);
    assert_eq!(world.json(&["audit", "list", "--action=storage.forget"]).as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_lost_worker_is_forgotten_through_the_api() {
    let world = World::new().await;
    let server = world.serve_alerting();
    let lost = "INSERT INTO outbox_workers_lost (worker_id, node, heartbeat_at, lost_at)
                VALUES (gen_random_uuid(), 'gone (process 7)', now() - interval '1 hour', now() - interval '1 hour')";
    world.sql.batch_execute(lost).await.unwrap();
    let alerts = "SELECT count(*) FROM alerts WHERE kind = 'worker_stuck' AND resolved_at IS";
    world.until("the alert", &format!("{alerts} NULL")).await;
    let token = world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned();
    let forget = || {
        let url = format!("http://{}", server.address);
        let mut command = world.command(&world.database_url, &["storage", "forget-worker", "gone", "--server", &url]);
        command.env("SUREHOOK_TOKEN", &token).output().unwrap().status.success()
    };
    assert_eq!([forget(), forget()], [true, false]);
    world.until("its resolution", &format!("SELECT (({alerts} NULL) = 0)::integer::bigint")).await;
}
