//! The poll that idle loops share.

use std::pin::pin;

use surehook_outbox::{Database, Wake, Worker, WorkerSettings};
use surehook_runtime::postgres::conditions::{Condition, evaluate};
use surehook_runtime::{Sessions, statement};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

use crate::common::Outbox;

const POLLS: &str = "SELECT last_value FROM polls";
const HEARTBEATS: &str = "SELECT coalesce(sum(heartbeat), 0)::bigint FROM outbox_workers";

#[tokio::test]
async fn the_first_poll_after_a_change_ends_a_wait() {
    let outbox = Outbox::new().await;
    outbox.sql.batch_execute("CREATE SEQUENCE polls; CREATE TABLE flags ()").await.unwrap();
    statement!(COUNT_AND_CHECK = "SELECT nextval('polls') < 0 OR EXISTS (SELECT FROM flags)");
    let flagged = Condition::new(&outbox.database, &COUNT_AND_CHECK);
    // A slow poll ends a wait early, so this repeats until one has lasted.
    let further_polls = eventually(DEADLINE, async || {
        let mut met = pin!(flagged.met());
        let two_polls = format!("SELECT ({POLLS}) >= {}", outbox.count(POLLS).await + 2);
        tokio::select! {
            () = &mut met => return None,
            () = outbox.until(&two_polls) => {}
        }
        outbox.sql.batch_execute("INSERT INTO flags DEFAULT VALUES").await.unwrap();
        let before = outbox.count(POLLS).await;
        met.await;
        Some(outbox.count(POLLS).await - before)
    });
    // One poll may have been in flight.
    assert!(further_polls.await <= 2);
}

#[tokio::test]
async fn an_error_or_a_lock_counts_as_work() {
    let outbox = Outbox::new().await;
    outbox.sql.batch_execute("CREATE SEQUENCE polls; CREATE TABLE flags ()").await.unwrap();
    let holder = outbox.test_database.client().await;
    holder.batch_execute("BEGIN; LOCK TABLE flags").await.unwrap();
    let mut session = outbox.database.session().await.unwrap();
    statement!(HAS_FLAGS = "SELECT EXISTS (SELECT FROM flags)");
    assert!(evaluate(&mut session, std::slice::from_ref(&HAS_FLAGS)).await.is_err());

    statement!(COUNT_AND_FAIL = "SELECT 1 / (nextval('polls') * 0) = 1");
    Condition::new(&outbox.database, &COUNT_AND_FAIL).met().await;
    assert_eq!(outbox.count(POLLS).await, 1, "the wait ends at the first failure");
}

#[tokio::test]
async fn an_idle_worker_finds_work_that_nobody_notifies_it_of() {
    let enqueue = "SELECT outbox_enqueue('Happened', 'a', '{}')";
    let stage =
        "INSERT INTO outbox_staged_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
                 VALUES (gen_random_uuid(), 'Happened', 'a', 'a', 'a', '{}')";
    let beats_until_delivery = async |sql: &str| {
        let outbox = Outbox::new().await;
        let receiver = Receiver::accepting().await;
        outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
        // With this timeout, the fan-out loop runs no batch to keep its connection open.
        let sessions = Sessions::from(2).answering_within(DEADLINE * 6);
        let database = Database::connect(outbox.test_database.url(), "idle", sessions).unwrap();
        let worker = Worker::start(database, WorkerSettings::default(), Wake::default());
        outbox.until(&format!("SELECT ({HEARTBEATS}) >= 7")).await;
        outbox.sql.batch_execute(sql).await.unwrap();
        let before = outbox.count(HEARTBEATS).await;
        receiver.wait_for(1).await;
        let beats = outbox.count(HEARTBEATS).await - before;
        worker.stop().await;
        beats
    };
    // Without its condition, a loop runs after a minute, which is more than 55 heartbeats.
    let (enqueued, staged) = tokio::join!(beats_until_delivery(enqueue), beats_until_delivery(stage));
    assert!(enqueued < 50 && staged < 50, "after {enqueued} and {staged} heartbeats");
}

#[tokio::test]
#[ignore = "long: the worker must be idle for ten seconds"]
async fn an_idle_worker_that_cannot_listen_finds_an_event_with_its_small_poll() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let worker = Worker::start(outbox.database.clone(), WorkerSettings::default(), Wake::polling_only());
    let is_polling = "SELECT count(*) > 0 FROM pg_stat_activity
                       WHERE datname = current_database() AND query LIKE 'SELECT FROM outbox_staged_events%'";
    outbox.until(is_polling).await;
    outbox.sql.batch_execute("SELECT outbox_publish('Happened', 'a', '{}')").await.unwrap();
    let before = outbox.count(HEARTBEATS).await;
    receiver.wait_for(1).await;
    // Without the poll, the next batch follows after ten heartbeats.
    let beats = outbox.count(HEARTBEATS).await - before;
    assert!(beats < 8, "after {beats} heartbeats");
    worker.stop().await;
}
