//! Bodies that claims and reads leave in the database.

use surehook_outbox::store::operate::{ReplaySettings, replay, show_dead_letter, show_event};
use surehook_runtime::memory::Share;
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

use crate::common::{Outbox, settings};

const MIB: usize = 1024 * 1024;

fn body(bytes: usize) -> Vec<u8> {
    b"0123456".repeat(bytes / 7)
}

async fn only_dead_letter(outbox: &Outbox) -> (Uuid, String, Option<Vec<u8>>) {
    outbox.until("SELECT count(*) = 1 FROM outbox_dlq WHERE state = 'dead'").await;
    let row = outbox.sql.query_one("SELECT delivery_id, reason FROM outbox_dlq", &[]).await.unwrap();
    let (_, body) = show_dead_letter(&outbox.database, row.get(0)).await.unwrap().unwrap();
    (row.get(0), row.get(1), body)
}

#[tokio::test]
async fn a_large_dead_letter_keeps_its_body_and_is_replayed_after_its_event_has_expired() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(400)).await;
    outbox.endpoint("ci", &receiver.url("/"), "max_attempts = 1").await;
    outbox.record_without_wake("a", &body(MIB)).await;
    let worker = outbox.worker();
    let (delivery_id, reason, stored) = only_dead_letter(&outbox).await;
    assert!(reason == "max_attempts" && stored == Some(body(MIB)), "{reason}");

    outbox.sql.execute("DELETE FROM outbox_events", &[]).await.unwrap();
    receiver.respond_to_all(MockResponse::status(200));
    let settings = ReplaySettings { subject_of: Some(|_, _| None), new_id: false };
    replay(&outbox.database, delivery_id, &settings).await.unwrap();
    assert!(receiver.wait_for(2).await.iter().all(|request| request.body[..] == body(MIB)));
    worker.stop().await;
}

#[tokio::test]
async fn a_lane_that_waits_for_memory_yields_to_a_small_body() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let everything = Share::LargeDeliveries.reserve(usize::MAX).await;
    let mut one_at_a_time = settings();
    one_at_a_time.window_start = 1;
    outbox.record_without_wake("large", &body(3 * MIB)).await;
    let worker = outbox.worker_with(one_at_a_time);
    outbox.until("SELECT count(*) = 1 FROM outbox_lanes WHERE leased_until > now()").await;

    outbox.record_event("other", "small").await;
    assert_eq!(receiver.wait_for(1).await[0].text(), "small");
    drop(everything);
    assert!(receiver.wait_for(2).await[1].body[..] == body(3 * MIB));
    worker.stop().await;
}

/// Two tests take the whole share in turn, so the others use bodies that are too small for it.
#[tokio::test]
async fn without_memory_only_the_lane_of_a_large_body_waits_and_crashes_still_count() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let everything = Share::LargeDeliveries.reserve(usize::MAX).await;

    // A body that has killed three workers is not loaded again.
    outbox.record_without_wake("fatal", &body(3 * MIB)).await;
    outbox.sql.execute("UPDATE outbox_lanes SET crashes = 3", &[]).await.unwrap();
    let worker = outbox.worker();
    let (_, reason, stored) = only_dead_letter(&outbox).await;
    assert!(reason == "crashed_worker" && stored == Some(body(3 * MIB)), "{reason}");

    outbox.record_without_wake("large", &body(3 * MIB)).await;
    outbox.record_event("large", "after").await;
    let renewed =
        "SELECT count(*) = 1 FROM outbox_lanes WHERE epoch = 1 AND leased_until > now() + interval '5 minutes'";
    outbox.until(renewed).await;
    outbox.record_without_wake("other", &body(MIB)).await;
    assert!(receiver.wait_for(1).await[0].body[..] == body(MIB));

    drop(everything);
    let requests = receiver.wait_for(3).await;
    assert!(requests[1].body[..] == body(3 * MIB) && requests[2].text() == "after");
    outbox.drained().await;
    assert_eq!(outbox.count("SELECT max(attempt)::bigint FROM outbox_attempts").await, 1);
    worker.stop().await;
}

#[tokio::test]
async fn a_connection_that_carried_a_large_body_is_closed() {
    let outbox = Outbox::isolated().await;
    let backend = async || -> i32 {
        outbox.database.session().await.unwrap().query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0)
    };
    for (bytes, is_reused) in [(MIB, true), (4 * MIB, false)] {
        let before_write = backend().await;
        let event_id = outbox.record_without_wake("a", &body(bytes)).await;
        let before_read = backend().await;
        show_event(&outbox.database, event_id).await.unwrap().unwrap();
        assert_eq!([before_write == before_read, before_read == backend().await], [is_reused; 2], "{bytes}");
    }
}

#[tokio::test]
async fn a_receiver_that_hangs_leaves_memory_for_the_others() {
    let outbox = Outbox::new().await;
    let hanging = Receiver::start(|_| MockResponse::Hang).await;
    let working = Receiver::accepting().await;
    outbox.endpoint("hanging", &hanging.url("/"), "timeout_ms = 120000").await;
    let backlog =
        "SELECT outbox_enqueue('Large', n::text, repeat('x', 1000000)::bytea) FROM generate_series(1, 50) AS n";
    outbox.sql.batch_execute(backlog).await.unwrap();
    let mut all_at_once = settings();
    all_at_once.window_start = 64;
    let _worker = outbox.worker_with(all_at_once);
    hanging.wait_for(20).await;

    outbox.endpoint("working", &working.url("/"), "").await;
    outbox.record_event("both", &"y".repeat(MIB)).await;
    working.wait_for(1).await;
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_attempts WHERE outcome = 'unanswered'").await, 0);
}
