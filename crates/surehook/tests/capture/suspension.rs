//! A capture during which the server keeps crashing is suspended, and can be resumed.

use std::path::Path;
use std::time::Duration;

use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, try_eventually};

use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{Running, World, payloads};

/// Only a capture that has found updates reaches it.
const POINT: &str = "announce.disk_read";
const OPEN: &str = "SELECT count(*) FROM alerts WHERE kind = 'capture_suspended' AND resolved_at IS NULL";

/// Adds `earlier` crashes to the marker, and kills a new server during its first capture. Then starts another.
async fn crash(world: &World, points: &Path, marker: &Path, earlier: u64) -> Running {
    let marker = std::fs::File::options().create(true).append(true).open(marker).unwrap();
    marker.set_len(marker.metadata().unwrap().len() + earlier).unwrap();
    let reached = points.join(format!("{POINT}.reached"));
    std::fs::write(points.join(POINT), "").unwrap();
    let server = world.serve_alerting();
    let found = try_eventually(DEADLINE, async || reached.exists().then_some(())).await;
    assert!(found.is_some(), "no capture started:\n{}", world.log_tail());
    drop(server);
    std::fs::remove_file(&reached).unwrap();
    world.serve_alerting()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_crashes_suspend_one_repository_until_it_is_resumed() {
    let (mut world, receiver) = (World::new().await, Receiver::accepting().await);
    let points = world.enable_crash_points();
    let id = world.json(&["repo", "create", "app"])["repository_id"].as_str().unwrap().to_owned();
    world.endpoint("ci", "*", &receiver.url("/"), &[]);
    let marker = world.data().join(format!("repositories/.capture-{id}"));
    let bare = world.data().join("repositories/app.git");
    let work = world.checkout(bare.to_str().unwrap()).await;
    work.commit("file", "one").await;

    // A capture that succeeds in the end is not blamed, and its crashes are forgotten.
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/innocent"]).await;
    let mut server = crash(&world, &points, &marker, 3).await;
    receiver.wait_for(1).await;
    world.drained().await;
    server.signal("TERM");
    server.ended().await;
    assert_eq!(world.count("SELECT count(*) FROM alerts WHERE kind = 'capture_suspended'").await, 0);

    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/guilty"]).await;
    let server = crash(&world, &points, &marker, 4).await;
    assert_reported(&world, &server, "capture_suspended").await;
    assert_eq!(world.count("SELECT count(*) FROM alerts WHERE kind = 'repository_held'").await, 0);
    let token = world.json(&["token", "create", "--push", "app"]);
    let url = format!("http://ci:{}@{}/app.git", token["token"].as_str().unwrap(), server.address);
    let rejected = work.run(["push", &url, "HEAD:refs/heads/later"]).await;
    let message = String::from_utf8_lossy(&rejected.stderr);
    assert!(!rejected.status.success() && message.contains("5 consecutive crashes"), "{message}");
    assert!(work.ok(["ls-remote", &url]).await.contains("refs/heads/guilty"));
    work.ok(["push", "--quiet", &world.repository(&server, "other"), "HEAD:refs/heads/other"]).await;
    assert_eq!(payloads(&receiver.wait_for(2).await)[1]["ref"], "refs/heads/other");

    assert_eq!(world.json(&["repo", "confirm", "app"])["events"], 1);
    assert_eq!(payloads(&receiver.wait_for(3).await)[2]["ref"], "refs/heads/guilty");
    assert_cleared(&world, &server, "capture_suspended").await;
    work.ok(["push", "--quiet", &url, "HEAD:refs/heads/later"]).await;
    receiver.wait_for(4).await;

    // Without an operator, the capture is retried once its marker is old enough.
    drop(server);
    let marker = std::fs::File::create(marker).unwrap();
    marker.set_len(5).unwrap();
    let _server = world.serve_alerting();
    world.until("the second alert", OPEN).await;
    marker.set_modified(marker.metadata().unwrap().modified().unwrap() - Duration::from_mins(10)).unwrap();
    world.until("the retry", &format!("SELECT 1 - ({OPEN})")).await;
    assert_eq!(world.json(&["repo", "show", "app"])["state"], "active");
}
