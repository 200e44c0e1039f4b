//! A worker whose loop panics or stalls is restarted and reported, and no delivery is lost.

use std::path::PathBuf;
use std::time::Duration;

use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::fleet::{Fleet, arrivals};
use crate::world::{DEADLINE, Running};

/// Starts a worker with its own crash points, whose loops count as stalled after this many seconds.
fn worker(fleet: &Fleet, stalled_after_s: u32) -> (Running, PathBuf) {
    let points = fleet.world.data().join("points");
    std::fs::create_dir_all(&points).unwrap();
    let config = fleet.world.data().join("loops.toml");
    std::fs::write(
        &config,
        format!("[shutdown]\ngrace_s = 2\n[worker]\npoll_ms = 100\nstall_timeout_s = {stalled_after_s}\n"),
    )
    .unwrap();
    let arguments = ["worker", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
    let running = fleet.world.start_in(&fleet.url, &arguments, &[("CRASH_POINTS", points.to_str().unwrap())]);
    (running, points)
}

async fn restarts(worker: &Running, name: &str) -> u64 {
    let (_, text) = worker.get("/metrics").await;
    let sample = format!("surehook_loop_restarts_total{{loop=\"{name}\"}} ");
    text.lines().find_map(|line| line.strip_prefix(&sample)).unwrap().parse().unwrap()
}

#[tokio::test]
async fn panicked_claim_loop_is_restarted_and_logged() {
    let fleet = Fleet::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200)).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    let (mut worker, points) = worker(&fleet, 300);
    fleet.alive(1).await;
    assert_eq!(restarts(&worker, "claims").await, 0);
    std::fs::write(points.join("claim.chosen"), "panic").unwrap();
    fleet.backlog(20, 3).await;
    fleet.drained().await;
    fleet.assert_all_published(60).await;
    assert_eq!(restarts(&worker, "claims").await, 1);
    assert_eq!(restarts(&worker, "recorder").await, 0, "one failure counts as one restart");
    let log = fleet.log();
    assert!(log.contains("ERROR") && log.contains("it panicked: panic requested at crash point claim.chosen"), "{log}");
    assert_eq!(fleet.count("SELECT count(*) FROM counted_crashes").await, 0, "it held nothing yet");
    assert_eq!(worker.get("/readyz").await.0, 200);
    worker.signal("TERM");
    assert_eq!(worker.ended().await, Some(0));
    assert_eq!(fleet.count("SELECT count(*) FROM outbox_workers").await, 0);
}

#[tokio::test]
async fn results_lost_in_a_recorder_panic_are_redelivered() {
    let fleet = Fleet::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200)).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    let (worker, points) = worker(&fleet, 300);
    fleet.alive(1).await;
    std::fs::write(points.join("record.gathered"), "panic").unwrap();
    fleet.backlog(20, 3).await;
    // The leases outlast this wait.
    fleet.drained().await;
    fleet.assert_all_published(60).await;
    assert_eq!(restarts(&worker, "recorder").await, 1);
    let arrivals = arrivals(&receiver.requests());
    assert_eq!(arrivals.len(), 60);
    assert!(arrivals.values().all(|times| *times <= 2), "only what was in hand comes again");
}

#[tokio::test]
async fn delivery_that_always_panics_the_recorder_is_dead_lettered() {
    let fleet = Fleet::new().await;
    let (worker, points) = worker(&fleet, 300);
    let mut panics_left = 3;
    // The receiver arms the point before it responds, so that no result can be recorded first.
    let receiver = Receiver::start(move |_| {
        if panics_left > 0 {
            panics_left -= 1;
            std::fs::write(points.join("record.gathered"), "panic").unwrap();
        }
        MockResponse::status(200)
    })
    .await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    fleet.alive(1).await;
    fleet.backlog(1, 1).await;
    fleet.until("SELECT count(*) FROM outbox_dlq WHERE reason = 'crashed_worker'", 1).await;
    fleet.backlog(10, 2).await;
    fleet.drained().await;
    assert_eq!(fleet.count("SELECT count(*) FROM outbox_attempts WHERE ends = 'published'").await, 20);
    assert_eq!(fleet.count("SELECT count(*) FROM outbox_dlq").await, 1);
    assert_eq!(restarts(&worker, "recorder").await, 3);
}

#[tokio::test]
async fn delivery_that_always_panics_is_dead_lettered_before_its_leases_expire() {
    let fleet = Fleet::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200)).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    let (worker, points) = worker(&fleet, 300);
    fleet.alive(1).await;
    let armed = points.join("send.ready");
    std::fs::write(&armed, "panic always").unwrap();
    fleet.backlog(1, 1).await;
    fleet.until("SELECT count(*) FROM outbox_dlq WHERE reason = 'crashed_worker'", 1).await;
    std::fs::remove_file(&armed).unwrap();
    fleet.backlog(10, 2).await;
    fleet.drained().await;
    assert_eq!(fleet.count("SELECT count(*) FROM outbox_attempts WHERE ends = 'published'").await, 20);
    assert_eq!(restarts(&worker, "claims").await, 0, "the worker goes on");
}

#[tokio::test]
async fn stalled_loop_is_replaced_and_sends_nothing_when_it_resumes() {
    let fleet = Fleet::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200)).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    let (mut worker, points) = worker(&fleet, 5);
    fleet.alive(1).await;
    std::fs::write(points.join("claim.committed"), "").unwrap();
    fleet.backlog(20, 3).await;
    let reached = points.join("claim.committed.reached");
    eventually(DEADLINE, async || reached.exists().then_some(())).await;
    // The old loop is still paused, with its claims.
    fleet.drained().await;
    fleet.assert_all_published(60).await;
    assert_eq!(restarts(&worker, "claims").await, 1);
    assert!(fleet.log().contains("it has been stalled for"), "{}", fleet.log());
    std::fs::remove_file(&reached).unwrap();
    fleet.backlog(20, 1).await;
    fleet.drained().await;
    fleet.assert_all_published(80).await;
    assert_eq!(receiver.requests().len(), 80, "each came once: the old one sent nothing");
    worker.signal("TERM");
    assert_eq!(worker.ended().await, Some(0));
}
