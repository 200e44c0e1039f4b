//! Notifications wake a worker that polls only every ten minutes, and a reconnect recovers missed ones. With `notify =
//! false`, polling finds all work.

use std::time::Duration;

use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::fleet::Fleet;
use crate::world::{DEADLINE, Running};

/// The one delivery that has not ended.
async fn pending(fleet: &Fleet) -> String {
    let pending = eventually(DEADLINE, async || {
        let list = fleet.world.json(&["delivery", "list", "--state", "pending"]);
        let waits = list[0]["attempts"].as_i64() == Some(1);
        waits.then(|| list[0]["delivery_id"].as_str().unwrap().to_owned())
    });
    pending.await
}

async fn until_metric(worker: &Running, line: &str) {
    eventually(DEADLINE, async || worker.get("/metrics").await.1.lines().any(|shown| shown == line).then_some(()))
        .await;
}

#[tokio::test]
async fn notifications_and_listener_reconnects_wake_a_worker_without_polling() {
    let fleet = Fleet::new().await;
    let receiver =
        Receiver::with_responses([MockResponse::with_header(500, "retry-after", "3600")], MockResponse::status(200))
            .await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(10)).await;
    fleet.sql.batch_execute("UPDATE endpoints SET retry_max_delay_ms = 3600000").await.unwrap();
    // The worker polls at startup, and then not for ten minutes.
    fleet.backlog(1, 1).await;
    let worker = fleet.worker_set("poll_ms = 600000");
    receiver.wait_for(1).await;
    until_metric(&worker, "surehook_listening 1").await;
    until_metric(&worker, "surehook_listener_reconnects_total 0").await;
    fleet.world.run(&["delivery", "retry", &pending(&fleet).await]);
    receiver.wait_for(2).await;
    fleet.drained().await;

    let cut = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
                WHERE datname = current_database() AND application_name = 'surehook news'";
    // These send no notification. The worker polls because its listener reconnects.
    fleet.backlog(20, 1).await;
    assert_eq!(fleet.count(cut).await, 1);
    until_metric(&worker, "surehook_listener_reconnects_total 1").await;
    until_metric(&worker, "surehook_listening 1").await;
    receiver.wait_for(22).await;
    fleet.drained().await;
}

#[tokio::test]
async fn worker_without_notifications_finds_work_by_polling() {
    let fleet = Fleet::new().await;
    let receiver =
        Receiver::with_responses([MockResponse::with_header(500, "retry-after", "3600")], MockResponse::status(200))
            .await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(10)).await;
    fleet.sql.batch_execute("UPDATE endpoints SET retry_max_delay_ms = 3600000").await.unwrap();
    let worker = fleet.worker_set("poll_ms = 200\nnotify = false");
    until_metric(&worker, "surehook_listening 0").await;
    fleet.backlog(1, 1).await;
    receiver.wait_for(1).await;
    fleet.world.run(&["delivery", "retry", &pending(&fleet).await]);
    receiver.wait_for(2).await;
    fleet.backlog(20, 1).await;
    receiver.wait_for(22).await;
    fleet.drained().await;
    let listeners = "SELECT count(*) FROM pg_stat_activity
                      WHERE datname = current_database() AND application_name LIKE '% news'";
    assert_eq!(fleet.count(listeners).await, 0);
}
