//! Applications that write to the outbox in SQL: busy producers starve nothing, and blocked lanes are explained.

use std::collections::HashSet;
use std::time::Duration;

use futures_util::future::join_all;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{eventually, postgres};

use super::fleet::Fleet;
use crate::world::DEADLINE;

const PUBLISHED: &str = "FROM outbox_status WHERE status = 'published'";

async fn yard_with_receiver() -> (Fleet, Receiver) {
    let (fleet, receiver) = (Fleet::new().await, Receiver::accepting().await);
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(120)).await;
    (fleet, receiver)
}

/// Runs `check` while three producers with overlapping transactions call `function` on one aggregate.
async fn while_producing(fleet: &Fleet, function: &str, check: impl Future<Output = ()>) {
    let sql = format!("BEGIN; SELECT {function}('Busy', 'hot', '0'); SELECT pg_sleep(0.1); COMMIT");
    let producers = (0..3).map(|_| async {
        let client = postgres::connect(&fleet.url).await;
        loop {
            if let Err(error) = client.batch_execute(&sql).await {
                panic!("a producer failed: {error:?}");
            }
        }
    });
    tokio::select! {
        _ = join_all(producers) => {}
        () = check => {}
    }
}

/// Requires several rounds of claiming and recording, so that one lucky moment is not enough.
async fn keeps_delivering(fleet: &Fleet) {
    for _ in 0..4 {
        let last = fleet.count("SELECT coalesce(max(last_seq), 0) FROM outbox_lanes WHERE ordering_key = 'hot'").await;
        fleet
            .until(&format!("SELECT count(*) FROM outbox_lanes WHERE ordering_key = 'hot' AND done_seq > {last}"), 1)
            .await;
    }
}

#[tokio::test]
async fn overlapping_enqueues_do_not_starve_delivery() {
    let (fleet, receiver) = yard_with_receiver().await;
    let _worker = fleet.worker();
    while_producing(&fleet, "outbox_enqueue", keeps_delivering(&fleet)).await;
    let requests = receiver.requests();
    let ids: HashSet<_> = requests.iter().map(|request| request.header("webhook-id")).collect();
    assert_eq!(ids.len(), requests.len(), "a delivery was repeated");
}

#[tokio::test]
async fn overlapping_publishes_do_not_starve_delivery() {
    let (fleet, _receiver) = yard_with_receiver().await;
    let _worker = fleet.worker();
    while_producing(&fleet, "outbox_publish", keeps_delivering(&fleet)).await;
}

#[tokio::test]
async fn contended_lane_is_served_despite_a_backlog_within_the_concurrency_limit() {
    let (fleet, receiver) = yard_with_receiver().await;
    receiver.respond_to_all(MockResponse::status(200).after(Duration::from_millis(50)));
    fleet.sql.batch_execute("UPDATE endpoints SET in_flight_max = 1").await.unwrap();
    while_producing(&fleet, "outbox_enqueue", async {
        fleet.until("SELECT count(*) FROM outbox_lanes", 1).await;
        fleet.backlog(2_000, 1).await;
        let _worker = fleet.worker();
        fleet.until("SELECT count(*) FROM outbox_lanes WHERE ordering_key = 'hot' AND done_seq > 0", 1).await;
    })
    .await;
    assert_eq!(receiver.in_flight_max(), 1);
}

#[tokio::test]
async fn a_contended_lane_is_taken_from_a_dead_worker_and_receives_published_events() {
    let (fleet, receiver) = yard_with_receiver().await;
    receiver.respond_to_all(MockResponse::status(200).after(DEADLINE));
    let mut first = fleet.worker();
    while_producing(&fleet, "outbox_enqueue", async {
        receiver.wait_for(1).await;
        first.signal("KILL");
        first.ended().await;
        receiver.respond_to_all(MockResponse::status(200));
        fleet.sql.batch_execute("SELECT outbox_publish('Staged', 'hot', '1')").await.unwrap();
        let _second = fleet.worker();
        fleet.until(&format!("SELECT count(*) {PUBLISHED} AND event_type = 'Staged'"), 1).await;
    })
    .await;
}

#[tokio::test]
async fn explain_and_the_log_name_the_transaction_that_blocks_a_lane() {
    let (fleet, receiver) = yard_with_receiver().await;
    let enqueue = "SELECT outbox_enqueue('T', 'a', '1')";
    fleet.sql.batch_execute(enqueue).await.unwrap();
    let id = fleet.world.json(&["delivery", "list"])[0]["delivery_id"].as_str().unwrap().to_owned();
    let holder = postgres::connect(&fleet.url).await;
    let identify = "SELECT pg_backend_pid(), set_config('application_name', 'shop', false)";
    let pid: i32 = holder.query_one(identify, &[]).await.unwrap().get(0);
    for sql in [format!("BEGIN; {enqueue}"), format!("BEGIN; SAVEPOINT s; {enqueue}; RELEASE s")] {
        holder.batch_execute("ROLLBACK").await.unwrap();
        assert!(fleet.world.json(&["delivery", "explain", &id])["blocked_by"].is_null());
        holder.batch_execute(&sql).await.unwrap();
        assert_eq!(fleet.world.json(&["delivery", "explain", &id])["blocked_by"]["pid"], pid);
    }
    let text = fleet.world.run(&["delivery", "explain", &id]);
    assert!(text.contains(&format!("process {pid}")) && text.contains("application shop"), "{text}");
    let _worker = fleet.worker();
    eventually(DEADLINE, async || fleet.log().contains(&format!("pid={pid}")).then_some(())).await;
    holder.batch_execute("COMMIT").await.unwrap();
    receiver.wait_for(2).await;
}

#[tokio::test]
async fn staged_events_count_as_pending_and_raise_the_alert() {
    let (fleet, receiver) = yard_with_receiver().await;
    let holder = postgres::connect(&fleet.url).await;
    holder.batch_execute("BEGIN; SELECT outbox_enqueue('T', 'a', '0')").await.unwrap();
    let old = "SELECT outbox_publish('T', 'a', '1'), outbox_publish('T', 'a', '2');
               UPDATE outbox_staged_events SET staged_at = now() - interval '2 days'";
    fleet.sql.batch_execute(old).await.unwrap();
    let doctor = fleet.world.command(&fleet.url, &["doctor"]).output().unwrap();
    let text = String::from_utf8_lossy(&doctor.stdout);
    assert!(!doctor.status.success() && text.contains("2 deliveries wait"), "{doctor:?}");
    let id: String =
        fleet.sql.query_one("SELECT min(event_id::text) FROM outbox_staged_events", &[]).await.unwrap().get(0);
    assert!(fleet.world.run(&["event", "show", &id]).contains("waiting for a worker to fan it out"));
    let worker = fleet.worker();
    assert!(worker.get("/metrics").await.1.contains("\nsurehook_outbox_pending 2\n"));
    fleet.until("SELECT count(*) FROM alerts WHERE kind = 'oldest_pending' AND resolved_at IS NULL", 1).await;
    holder.batch_execute("ROLLBACK").await.unwrap();
    receiver.wait_for(2).await;
}

#[tokio::test]
async fn published_events_pass_through_templates_in_order() {
    let (fleet, receiver) = (Fleet::new().await, Receiver::accepting().await);
    fleet.world.endpoint("shop", "*", &receiver.url("/{{ order }}"), &["--event-type", "OrderPaid"]);
    let _worker = fleet.worker();
    let three =
        "SELECT outbox_publish('OrderPaid', 'a', jsonb_build_object('order', n)) FROM generate_series(1, 3) AS n";
    fleet.sql.batch_execute(three).await.unwrap();
    let paths: Vec<String> = receiver.wait_for(3).await.into_iter().map(|request| request.path).collect();
    assert_eq!(paths, ["/1", "/2", "/3"]);
}
