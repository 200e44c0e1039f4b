//! Rows that are missing, moved, dated in the future or rejected by the database.

use crate::common::Outbox;
use surehook_outbox::store::operate::{HeadOutcome, skip};
use surehook_testkit::receiver::{MockResponse, Receiver};

#[tokio::test]
async fn missing_row_is_dead_lettered_and_the_lane_continues() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    for body in ["one", "two", "three"] {
        outbox.record_event("a", body).await;
    }
    outbox.sql.execute("DELETE FROM outbox_deliveries WHERE seq = 1", &[]).await.unwrap();
    outbox.sql.execute("DELETE FROM outbox_events WHERE payload = 'two'", &[]).await.unwrap();
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(
        receiver.requests().iter().map(surehook_testkit::receiver::Request::text).collect::<Vec<_>>(),
        ["three"]
    );
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE reason = 'row_missing'").await, 2);
}

/// The lane stops at it, and an operator lets it go: by the id under which it is listed, which no delivery has.
#[tokio::test]
async fn missing_row_that_blocks_its_lane_can_be_skipped() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "on_dead = 'block'").await;
    for body in ["one", "two"] {
        outbox.record_event("a", body).await;
    }
    outbox.sql.execute("DELETE FROM outbox_deliveries WHERE seq = 1", &[]).await.unwrap();
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_dlq WHERE reason = 'row_missing'").await;
    let letter = outbox.sql.query_one("SELECT delivery_id FROM outbox_dlq", &[]).await.unwrap().get(0);
    assert_eq!(skip(&outbox.database, letter, false).await.unwrap(), HeadOutcome::Done);
    outbox.wake.wake();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(receiver.requests().len(), 1);
}

/// `VACUUM FULL` and a restore write the rows of a table anew: where one lay is then another, or none. Rows of an older schema
/// do not say where their events lie.
#[tokio::test]
async fn events_with_a_stale_ctid_are_delivered() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    for body in ["one", "two", "three", "four", "five"] {
        outbox.record_event("a", body).await;
    }
    let in_place = "SELECT count(*) FROM outbox_deliveries AS d JOIN outbox_events AS e ON e.ctid = d.event_place AND e.event_id = d.event_id";
    assert_eq!(outbox.count(in_place).await, 5);
    let displace = "UPDATE outbox_deliveries SET event_place = CASE seq WHEN 1 THEN (SELECT event_place FROM outbox_deliveries WHERE seq = 2)
                        WHEN 3 THEN '(7,7)'::tid WHEN 5 THEN NULL ELSE event_place END";
    outbox.sql.execute(displace, &[]).await.unwrap();
    assert_eq!(outbox.count(in_place).await, 2);
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(
        receiver.requests().iter().map(surehook_testkit::receiver::Request::text).collect::<Vec<_>>(),
        ["one", "two", "three", "four", "five"]
    );
}

#[tokio::test]
async fn events_recorded_before_the_clock_was_set_back_are_delivered() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    for body in ["one", "two"] {
        outbox.record_without_wake("a", body.as_bytes()).await;
    }
    let ahead = "UPDATE outbox_events SET created_at = created_at + interval '3 hours';
                 UPDATE outbox_deliveries SET created_at = created_at + interval '3 hours', event_created_at = event_created_at + interval '3 hours';
                 UPDATE outbox_lanes SET ready_at = ready_at + interval '3 hours'";
    outbox.sql.batch_execute(ahead).await.unwrap();
    surehook_outbox::maintenance::sweep::sweep(&outbox.database).await.unwrap();
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!((receiver.requests().len(), outbox.count("SELECT count(*) FROM outbox_dlq").await), (2, 0));
}

#[tokio::test]
async fn unrecordable_attempt_does_not_block_other_deliveries() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|request| MockResponse::status(if request.text() == "7" { 418 } else { 200 })).await;
    outbox.endpoint("ci", &receiver.url("/"), "max_attempts = 1").await;
    outbox
        .sql
        .batch_execute("ALTER TABLE outbox_attempts ADD CONSTRAINT no_teapot CHECK (status_code <> 418)")
        .await
        .unwrap();
    for n in 0..40 {
        outbox.record_without_wake(&format!("key-{n}"), n.to_string().as_bytes()).await;
    }
    outbox.record_without_wake("key-7", b"behind it").await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("failed".to_owned(), 1), ("published".to_owned(), 40)]);
    let letter = outbox.sql.query_one("SELECT ordering_key, reason FROM outbox_dlq", &[]).await.unwrap();
    assert_eq!((letter.get::<_, &str>(0), letter.get::<_, &str>(1)), ("key-7", "crashed_worker"));
}
