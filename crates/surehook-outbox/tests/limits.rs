//! The worker stays within its memory, and works with the database connections that it gets.

use surehook_outbox::{Database, Pooler, Worker};
use surehook_runtime::Sessions;
use surehook_testkit::postgres::{self, Pgbouncer};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio_util::sync::CancellationToken;

use crate::common::{Outbox, settings};

#[tokio::test]
async fn a_lane_whose_results_cannot_be_recorded_stops_sending_and_delays_no_other() {
    let outbox = Outbox::new().await;
    let is_locked = CancellationToken::new();
    let page = MockResponse::Status { code: 200, headers: Vec::new(), body: vec![b'x'; 16_000] };
    let receiver = Receiver::with_responses([page.clone().held_until(&is_locked)], page).await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let enqueue = "SELECT count(outbox_enqueue('Happened', $1, '{}')) FROM generate_series(1, 150)";
    outbox.sql.execute(enqueue, &[&"locked"]).await.unwrap();
    let worker = outbox.worker();
    receiver.wait_for(1).await;
    let producer = outbox.test_database.client().await;
    producer.batch_execute("BEGIN; SELECT FROM outbox_lanes FOR UPDATE").await.unwrap();
    is_locked.cancel();

    outbox.sql.execute(enqueue, &[&"other"]).await.unwrap();
    outbox.until("SELECT done_seq = 150 FROM outbox_lanes WHERE ordering_key = 'other'").await;
    let unrecorded = receiver.requests().len() - 150;
    assert!(unrecorded <= 66, "{unrecorded} responses exceed 1 MiB");

    producer.batch_execute("COMMIT").await.unwrap();
    outbox.drained().await;
    assert_eq!(receiver.requests().len(), 300);
    worker.stop().await;
}

#[tokio::test]
async fn a_worker_delivers_after_another_pool_has_taken_every_connection() {
    for limit in [8, 2] {
        let outbox = Outbox::new().await;
        let receiver = Receiver::accepting().await;
        outbox.endpoint("ci", &receiver.url("/"), "").await;
        let role = format!("limited_{}", uuid::Uuid::new_v4().simple());
        let create = format!("CREATE ROLE {role} LOGIN CONNECTION LIMIT {limit} IN ROLE postgres");
        outbox.sql.batch_execute(&create).await.unwrap();
        let url = outbox.test_database.url().replace("user=postgres", &format!("user={role}"));
        deliver_with_connections(&outbox, &receiver, &url, limit).await;
    }
}

#[tokio::test]
async fn a_worker_delivers_behind_a_full_pooler_in_session_mode() {
    let Some(pooler) = Pgbouncer::start_in_mode(postgres::shared().await, 5, "session").await else { return };
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let name: String = outbox.sql.query_one("SELECT current_database()::text", &[]).await.unwrap().get(0);
    deliver_with_connections(&outbox, &receiver, &pooler.url(&name), 5).await;
}

/// Lets the general pool open all `limit` connections, and then starts a worker.
async fn deliver_with_connections(outbox: &Outbox, receiver: &Receiver, url: &str, limit: usize) {
    let database = Database::connect(url, "limited", Sessions::with_worker(16)).unwrap();
    let mut sessions = Vec::new();
    for _ in 0..limit {
        sessions.push(database.session().await.unwrap());
    }
    drop(sessions);

    let worker = Worker::start(database.clone(), settings(), outbox.wake.clone());
    outbox.count("SELECT count(outbox_publish('Happened', n::text, '{}')) FROM generate_series(1, 20) AS n").await;
    receiver.wait_for(20).await;
    outbox.drained().await;
    database.major_version().await.unwrap();
    worker.stop().await;
    assert_eq!(receiver.requests().len(), 20);
    database.close().await;
}

#[tokio::test]
async fn a_prepared_statement_does_not_overtake_a_new_one() {
    let outbox = Outbox::new().await;
    for pooler in [Pooler::None, Pooler::Transaction] {
        let database = Database::connect_through(pooler, outbox.test_database.url(), "ordered", 1).unwrap();
        let mut session = database.session().await.unwrap();
        let transaction = session.transaction().await.unwrap();
        let read = async || transaction.query_one("SHOW lock_timeout", &[]).await.unwrap().get::<_, String>(0);
        let write = async { transaction.execute("SELECT set_config('lock_timeout', $1, true)", &[&"7s"]).await };
        assert_ne!(read().await, "7s");
        let (written, value) = tokio::join!(biased; write, read());
        written.unwrap();
        assert_eq!(value, "7s", "{pooler:?}");
    }
}
