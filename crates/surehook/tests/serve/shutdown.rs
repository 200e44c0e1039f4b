//! Shutdowns while pushes and deliveries are in flight.

use std::collections::HashSet;
use std::sync::Mutex;

use surehook_testkit::eventually;
use surehook_testkit::postgres::Client;
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{DEADLINE, World, payloads, script};

const CLIENTS: usize = 4;

/// Every value in the reflogs of a repository's branches.
fn on_disk(world: &World, repository: &str) -> HashSet<String> {
    let logs = world.data().join(format!("repositories/{repository}.git/logs/refs/heads"));
    let mut values = HashSet::new();
    for log in std::fs::read_dir(logs).unwrap() {
        let log = std::fs::read_to_string(log.unwrap().path()).unwrap();
        values.extend(log.lines().map(|line| line.split(' ').nth(1).unwrap().to_owned()));
    }
    values
}

async fn recorded(sql: &Client) -> Vec<String> {
    let pushes = "SELECT payload FROM outbox_events WHERE event_type = 'RepositoryPushed'";
    let rows = sql.query(pushes, &[]).await.unwrap();
    let payload = |row: &tokio_postgres::Row| serde_json::from_slice::<serde_json::Value>(row.get(0)).unwrap();
    rows.iter().map(|row| payload(row)["after"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn closed_log_pipe_does_not_stop_the_server() {
    let world = World::new().await;
    let (reader, log) = std::io::pipe().unwrap();
    drop(reader);
    let arguments = ["serve", "--listen", "127.0.0.1:0"];
    let mut server = world.start_to(log.into(), &world.database_url, &arguments, &[("SUREHOOK_LOG", "debug")]);
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let work = world.checkout(&url).await;
    for text in ["one", "two"] {
        work.commit("file", text).await;
        work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    }
    receiver.wait_for(2).await;
    server.signal("TERM");
    assert_eq!(server.ended().await, Some(0));
}

#[tokio::test]
async fn failed_deletion_does_not_block_other_repositories() {
    let world = World::new().await;
    let mut server = world.serve();
    for name in ["broken", "app"] {
        world.repository(&server, name);
    }
    std::fs::write(world.data().join("repositories/broken.git/config"), "").unwrap();
    assert!(!world.command(&world.database_url, &["repo", "delete", "broken"]).output().unwrap().status.success());
    server.signal("TERM");
    assert_eq!(server.ended().await, Some(0));
    let server = world.serve();
    let token = world.json(&["token", "create", "--push", "app"]);
    let url = format!("http://ci:{}@{}/app.git", token["token"].as_str().unwrap(), server.address);
    let work = world.checkout(&url).await;
    work.commit("file", "text").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
}

#[tokio::test]
async fn shutdown_during_pushes_and_deliveries_loses_and_repeats_nothing() {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::start(|_| MockResponse::Hang).await;
    // The request outlasts every wait of this test, so only the end of the grace period lets the server exit.
    world.endpoint("ci", "app", &receiver.url("/"), &["--timeout", "120s"]);
    // Each client has a branch of its own and pushes until it is refused.
    let accepted = Mutex::new(Vec::new());
    let client = async |n: usize| {
        let work = world.git.init(&format!("work-{n}")).await;
        for round in 0.. {
            let commit = work.commit("file", &format!("{n}.{round}")).await;
            if !work.run(["push", "--quiet", &url, &format!("HEAD:branch-{n}")]).await.status.success() {
                return;
            }
            accepted.lock().unwrap().push(commit);
        }
    };
    let stop = async {
        receiver.wait_for(1).await;
        eventually(DEADLINE, async || (accepted.lock().unwrap().len() >= 5 * CLIENTS).then_some(())).await;
        server.signal("TERM");
        assert_eq!(server.ended().await, Some(0));
    };
    futures_util::join!(stop, futures_util::future::join_all((0..CLIENTS).map(client)));
    world.until_disconnected().await;
    assert_eq!(world.count("SELECT count(*) FROM outbox_attempts").await, 0, "no attempt is recorded");

    let accepted: HashSet<String> = accepted.into_inner().unwrap().into_iter().collect();
    let events: HashSet<String> = recorded(&world.sql).await.into_iter().collect();
    assert!(accepted.is_subset(&events), "what git called accepted has its event when the program ends");

    receiver.respond_to_all(MockResponse::status(200));
    let already = receiver.requests().len();
    let _server = world.serve();
    let disk = on_disk(&world, "app");
    eventually(DEADLINE, async || (recorded(&world.sql).await.len() >= disk.len()).then_some(())).await;
    world.drained().await;
    let events = recorded(&world.sql).await;
    assert_eq!(events.len(), disk.len(), "one event for each value of a ref");
    assert_eq!(events.into_iter().collect::<HashSet<_>>(), disk);
    let arrived: Vec<i64> =
        payloads(&receiver.requests()[already..]).iter().map(|p| p["sequence"].as_i64().unwrap()).collect();
    assert_eq!(arrived, (1..=i64::try_from(disk.len()).unwrap()).collect::<Vec<_>>(), "each once, in order");
}

#[tokio::test]
async fn push_that_outlasts_the_grace_period_is_terminated_and_updates_no_refs() {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let bare = world.data().join("repositories/app.git");
    std::fs::create_dir_all(bare.join("hooks")).unwrap();
    // The hook blocks until it is terminated.
    script(&bare.join("hooks"), "pre-receive", "#!/bin/sh\ntouch asked\nexec tail -f /dev/null\n");
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    let push = work.command(["push", "origin", "HEAD:main"]).output();
    let stop = async {
        eventually(DEADLINE, async || bare.join("asked").exists().then_some(())).await;
        server.signal("TERM");
        // While it waits for the push it takes no other.
        let other = work.run(["push", "origin", "HEAD:other"]).await;
        assert!(!other.status.success());
        assert_eq!(server.ended().await, Some(0));
    };
    let (output, ()) = tokio::join!(push, stop);
    assert!(!output.unwrap().status.success(), "git says that it failed, and does not hang");
    world.until_disconnected().await;
    assert_eq!(world.push_events().await, 0);
    std::fs::remove_file(bare.join("hooks/pre-receive")).unwrap();

    // The same push, to the next server: no lock is in its way.
    let again = world.serve();
    let url = url.replace(&server.address, &again.address);
    work.ok(["push", "--quiet", &url, "HEAD:main"]).await;
    assert_eq!(world.push_events().await, 1);
    let bare = world.git.at(bare);
    // Since git 2.37 a signal leaves the quarantine of the push behind; that is all that may be left.
    assert_eq!(bare.ok(["count-objects", "-v"]).await.lines().last(), Some("size-garbage: 0"));
}
