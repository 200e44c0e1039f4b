//! When a worker is killed or paused, the others take over, and its late results are discarded.

use std::time::Duration;

use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio_util::sync::CancellationToken;

use super::fleet::{Fleet, arrivals, assert_in_order};
use crate::world::DEADLINE;

#[tokio::test]
async fn resumed_worker_discards_its_results_and_sends_nothing_from_lost_lanes() {
    let fleet = Fleet::new().await;
    // The first attempt's response arrives while the worker is paused. The second attempt gets one immediately.
    let release = CancellationToken::new();
    let receiver = Receiver::with_responses([], MockResponse::status(200).held_until(&release)).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    fleet.backlog(40, 5).await;
    let paused = fleet.worker();
    receiver.wait_for(40).await;
    paused.signal("STOP");
    paused.until_stopped().await;
    release.cancel();
    let mut other = fleet.worker();
    fleet.drained().await;
    fleet.assert_all_published(200).await;
    let before = receiver.requests().len();
    paused.signal("CONT");
    // Once the resumed worker delivers new work, it has finished with its old lanes.
    fleet.alive(2).await;
    other.signal("TERM");
    other.ended().await;
    fleet.backlog(40, 1).await;
    receiver.wait_for(before + 40).await;
    fleet.drained().await;
    fleet.assert_all_published(240).await;
    assert!(fleet.log().contains("other workers took over its lanes"), "{}", fleet.log());

    let requests = receiver.requests();
    for (body, times) in arrivals(&requests[..before]) {
        let expected = if body.ends_with("/1") { 2 } else { 1 };
        assert_eq!(times, expected, "{body}: only what was in flight comes twice");
    }
    assert_eq!(requests.len(), before + 40, "the paused worker sent nothing of what it had held");
    assert_in_order(&requests[..before]);
}

#[tokio::test]
#[ignore = "long: a kill storm"]
async fn kills_and_pauses_of_three_workers_record_each_delivery_once() {
    const LANES: i32 = 60;
    const EACH: i32 = 30;
    let fleet = Fleet::new().await;
    // So slow that there is work until the last kill.
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(700))).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    fleet.backlog(LANES, EACH).await;
    let mut workers = [fleet.worker(), fleet.worker(), fleet.worker()];
    // The others notice a killed or paused worker only if it has registered.
    fleet.alive(3).await;
    for round in 0..4usize {
        receiver.wait_for((round + 1) * 200).await;
        workers[round % 3].signal("KILL");
        workers[round % 3].ended().await;
        workers[(round + 1) % 3].signal("STOP");
        workers[round % 3] = fleet.worker();
        // Lasts until the others have noticed.
        let noticed = "a worker's heartbeat stopped";
        eventually(DEADLINE, async || (fleet.log().matches(noticed).count() >= 2 * (round + 1)).then_some(())).await;
        workers[(round + 1) % 3].signal("CONT");
        // It is killed next, and the others notice that only if it has registered again.
        fleet.alive(3).await;
    }
    fleet.drained().await;
    fleet.assert_all_published(i64::from(LANES * EACH)).await;
    let requests = receiver.requests();
    assert_in_order(&requests);
    let duplicates = requests.len() - usize::try_from(LANES * EACH).unwrap();
    println!("{duplicates} of {} came twice", LANES * EACH);
    assert!(duplicates <= 8 * 60, "at each kill or pause at most what was in flight");
}

#[tokio::test]
#[ignore = "long: waits for three takeovers"]
async fn delivery_that_kills_workers_is_dead_lettered_without_affecting_others() {
    let fleet = Fleet::new().await;
    let (arrived, mut poisoned) = tokio::sync::mpsc::unbounded_channel();
    let receiver = Receiver::start(move |request| {
        if request.text() == "7/1" {
            arrived.send(()).unwrap();
            return MockResponse::Hang;
        }
        MockResponse::status(200).after(Duration::from_millis(300))
    })
    .await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    fleet.backlog(12, 2).await;
    for _ in 0..3 {
        let mut worker = fleet.worker();
        tokio::time::timeout(DEADLINE, poisoned.recv()).await.unwrap();
        worker.signal("KILL");
        worker.ended().await;
    }
    let _last = fleet.worker();
    fleet.drained().await;
    let dead = fleet.sql.query("SELECT convert_from(body, 'UTF8'), reason FROM outbox_dlq", &[]).await.unwrap();
    let dead: Vec<(&str, &str)> = dead.iter().map(|row| (row.get(0), row.get(1))).collect();
    assert_eq!(dead, [("7/1", "crashed_worker")]);
    assert_eq!(fleet.count("SELECT count(*) FROM outbox_attempts WHERE ends = 'published'").await, 23);
    let third = fleet.sql.query("SELECT lane_id FROM counted_crashes WHERE crashes = 3", &[]).await.unwrap();
    assert_eq!(third.len(), 1, "nobody else was in hand at the third crash");
}

#[tokio::test]
async fn takeover_is_detected_although_unacknowledged_heartbeats_raised_the_counter() {
    let fleet = Fleet::new().await;
    let _worker = fleet.worker();
    fleet.world.until("two heartbeats", "SELECT count(*) FROM outbox_workers WHERE heartbeat >= 2").await;
    // The row after a takeover removed it and beats whose responses were lost created it again.
    let recreate = "UPDATE outbox_workers SET started_at = now(), heartbeat = 1000";
    fleet.sql.batch_execute(recreate).await.unwrap();
    fleet.world.until("two more", "SELECT count(*) FROM outbox_workers WHERE heartbeat >= 1002").await;
    assert!(fleet.log().contains("other workers took over its lanes"), "{}", fleet.log());
}
