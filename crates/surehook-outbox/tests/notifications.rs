//! Notifications between processes, which only reduce latency. Each node has its own pool, wake handle and listener.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::common::{DEADLINE, Outbox, commit_event, settings};
use futures_util::FutureExt as _;
use surehook_outbox::worker::notifications::{self, ListenerState};
use surehook_outbox::{Database, Pooler, Wake, Worker, WorkerSettings};
use surehook_testkit::eventually;
use surehook_testkit::postgres::{self, Cluster, Pgbouncer, Settings};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const NEVER: Duration = Duration::from_secs(600);
const LISTENERS: &str = "datname = current_database() AND application_name LIKE '% news'";

/// One process, as far as others can tell.
struct Node {
    database: Database,
    wake: Wake,
    stop: CancellationToken,
    task: JoinHandle<()>,
    began: Arc<AtomicUsize>,
    began_again: Arc<AtomicUsize>,
}

impl Node {
    async fn start(outbox: &Outbox) -> Self {
        let node = Self::with(Database::connect(outbox.test_database.url(), "node", 8).unwrap());
        node.wait_until_listening(1).await;
        node
    }

    fn with(database: Database) -> Self {
        let (wake, stop) = (Wake::default(), CancellationToken::new());
        let (began, began_again) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (first, more) = (Arc::clone(&began), Arc::clone(&began_again));
        let observer: notifications::ListenerObserver = Arc::new(move |seen| match seen {
            ListenerState::Listening { again } => {
                first.fetch_add(1, Ordering::SeqCst);
                more.fetch_add(usize::from(again), Ordering::SeqCst);
            }
            ListenerState::Deaf => {}
        });
        let running = notifications::run(database.clone(), wake.clone(), Some(observer), stop.clone());
        Self { database, wake, stop, task: tokio::spawn(running), began, began_again }
    }

    /// Waits until it has begun to listen for the so-manieth time.
    async fn wait_until_listening(&self, times: usize) {
        eventually(DEADLINE, async || (self.began.load(Ordering::SeqCst) >= times).then_some(())).await;
    }

    fn worker(&self, poll: Duration) -> Worker {
        Worker::start(self.database.clone(), WorkerSettings { poll, ..settings() }, self.wake.clone())
    }

    async fn record_event(&self, aggregate_id: &str, payload: &[u8]) {
        commit_event(&self.database, None, aggregate_id, payload).await;
        self.wake.wake();
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap();
        self.database.close().await;
    }
}

#[tokio::test]
async fn notification_wakes_another_node_without_polling() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let (producer, other) = (Node::start(&outbox).await, Node::start(&outbox).await);
    let worker = other.worker(NEVER);
    // More than fits into the payload of a notification.
    let large = "x".repeat(100 * 1024);
    producer.record_event("a", large.as_bytes()).await;
    receiver.wait_for(1).await;
    assert_eq!(receiver.requests()[0].body.len(), large.len());
    for n in 0..20 {
        producer.record_event(&format!("key-{}", n % 10), b"{}").await;
    }
    receiver.wait_for(21).await;
    outbox.drained().await;
    // A program that ends tells it itself.
    outbox.record_without_wake("b", b"{}").await;
    notifications::notify(&outbox.database).await.unwrap();
    receiver.wait_for(22).await;
    worker.stop().await;
    producer.stop().await;
    other.stop().await;
    outbox.until(&format!("SELECT count(*) = 0 FROM pg_stat_activity WHERE {LISTENERS}")).await;
}

/// Somebody else who listens: what he hears, in the order in which it was committed.
async fn listen_for_notifications(outbox: &Outbox) -> (tokio_postgres::Client, mpsc::UnboundedReceiver<String>) {
    let (client, mut connection) =
        tokio_postgres::connect(outbox.test_database.url(), tokio_postgres::NoTls).await.unwrap();
    let (sender, received) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if let tokio_postgres::AsyncMessage::Notification(note) = message {
                // The test may have ended.
                let _ = sender.send(note.payload().to_owned());
            }
        }
    });
    client.batch_execute("LISTEN surehook_work").await.unwrap();
    (client, received)
}

/// Transactions that notify commit one by one: no producer's may.
#[tokio::test]
async fn enqueue_transaction_sends_no_notification() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(503)).await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let (_listens, mut received) = listen_for_notifications(&outbox).await;
    outbox.count("SELECT count(*) FROM (SELECT outbox_enqueue('Happened', 'a', '{}')) AS e").await;
    outbox.record_without_wake("a", b"{}").await;
    // What it wakes is its own process, where nobody carries that on.
    outbox.record_event("b", "{}").await;
    outbox.sql.batch_execute("NOTIFY surehook_work, 'the first word'").await.unwrap();
    assert_eq!(tokio::time::timeout(DEADLINE, received.recv()).await.unwrap().unwrap(), "the first word");
    let node = Node::start(&outbox).await;
    node.record_event("a", b"{}").await;
    assert_eq!(tokio::time::timeout(DEADLINE, received.recv()).await.unwrap().unwrap(), "", "after the commit");
    node.stop().await;
}

#[tokio::test]
async fn notifications_are_20_ms_apart_and_do_not_wake_their_sender() {
    let outbox = Outbox::new().await;
    let node = Node::start(&outbox).await;
    // Listening has begun: that is one.
    tokio::time::timeout(DEADLINE, node.wake.notified()).await.unwrap();
    let (_listens, mut received) = listen_for_notifications(&outbox).await;
    let begun = std::time::Instant::now();
    let mut woken = 0usize;
    // The first notification needs a new connection, which can take longer than that.
    while begun.elapsed() < if received.is_empty() { DEADLINE } else { Duration::from_millis(500) } {
        node.wake.wake();
        woken += 1;
        tokio::time::timeout(DEADLINE, node.wake.notified()).await.unwrap();
        tokio::task::yield_now().await;
    }
    let most = usize::try_from(begun.elapsed().as_millis() / 20).unwrap() + 4;
    // What is told last is heard last: the sessions of one server hear in one order.
    outbox.sql.batch_execute("NOTIFY surehook_work, 'the last word'").await.unwrap();
    tokio::time::timeout(DEADLINE, node.wake.notified()).await.unwrap();
    let mut notified = 0;
    while tokio::time::timeout(DEADLINE, received.recv()).await.unwrap().unwrap().is_empty() {
        notified += 1;
    }
    assert!(
        notified >= 1 && woken > 2 * notified && notified <= most,
        "{woken} wake-ups, told {notified} times, at most {most}"
    );
    // Nothing of what it told itself has come back.
    assert!(node.wake.notified().now_or_never().is_none(), "its own notification woke it");
    node.stop().await;
}

#[tokio::test]
async fn repeatedly_killed_listener_loses_no_event() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(5))).await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let (producer, other) = (Node::start(&outbox).await, Node::start(&outbox).await);
    let worker = other.worker(NEVER);
    let kill = format!("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE {LISTENERS}");
    for round in 1..=3usize {
        for n in 0..20 {
            producer.record_event(&format!("key-{}", n % 10), b"{}").await;
            if n == 10 {
                assert!(outbox.count(&kill).await >= 1);
            }
        }
        producer.wait_until_listening(1 + round).await;
        other.wait_until_listening(1 + round).await;
    }
    receiver.wait_for(60).await;
    outbox.drained().await;
    assert_eq!(outbox.states().await, [("published".to_owned(), 60)]);
    assert!(other.began_again.load(Ordering::SeqCst) >= 3, "each time it began anew, and said so");
    worker.stop().await;
    producer.stop().await;
    other.stop().await;
}

#[tokio::test]
async fn database_restart_under_load_loses_no_event() {
    let cluster = Cluster::start(Settings::default()).await;
    let admin = postgres::connect(&cluster.url("postgres")).await;
    admin.batch_execute("CREATE DATABASE outbox").await.unwrap();
    admin.close().await;
    let url = cluster.url("outbox");
    let node = || Node::with(Database::connect(&url, "node", 8).unwrap());
    let (producer, other) = (node(), node());
    surehook_runtime::migrate::migrate(
        &producer.database,
        "outbox",
        surehook_outbox::store::installation::migrate::OUTBOX,
    )
    .await
    .unwrap();
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(5))).await;
    let sql = postgres::connect(&url).await;
    sql.execute(
        "INSERT INTO endpoints (name, url, secret, allow_private) VALUES ('ci', $1, 's', true)",
        &[&receiver.url("/")],
    )
    .await
    .unwrap();
    let worker = other.worker(Duration::from_secs(1));
    for n in 0..20 {
        producer.record_event(&format!("key-{}", n % 10), b"{}").await;
    }
    cluster.restart().await;
    producer.wait_until_listening(2).await;
    other.wait_until_listening(2).await;
    for n in 0..20 {
        producer.record_event(&format!("key-{}", n % 10), b"{}").await;
    }
    let sql = postgres::connect(&url).await;
    eventually(DEADLINE, async || {
        let open = "SELECT count(*) FROM outbox_lanes WHERE ready_at IS NOT NULL";
        (sql.query_one(open, &[]).await.unwrap().get::<_, i64>(0) == 0).then_some(())
    })
    .await;
    let published = "SELECT count(*) FROM outbox_status WHERE status = 'published'";
    assert_eq!(sql.query_one(published, &[]).await.unwrap().get::<_, i64>(0), 40);
    worker.stop().await;
    producer.stop().await;
    other.stop().await;
}

#[tokio::test]
async fn polling_delivers_without_notifications() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    // The wake-up of this worker is nobody else's.
    let settings = WorkerSettings { poll: Duration::from_millis(200), ..settings() };
    let worker = Worker::start(outbox.database.clone(), settings, Wake::default());
    for n in 0..20 {
        let sql = "SELECT outbox_enqueue('Happened', $1, '{}')";
        outbox.sql.execute(sql, &[&format!("key-{n}")]).await.unwrap();
    }
    receiver.wait_for(20).await;
    outbox.drained().await;
    worker.stop().await;
}

#[tokio::test]
async fn node_behind_a_pooler_notifies_but_does_not_listen() {
    let outbox = Outbox::new().await;
    let Some(pgbouncer) = Pgbouncer::start(postgres::shared().await, 2).await else { return };
    let url = pgbouncer.url(outbox.test_database.name());
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let producer = Node::with(Database::connect_through(Pooler::Transaction, &url, "node", 4).unwrap());
    let other = Node::start(&outbox).await;
    let worker = other.worker(NEVER);
    for n in 0..20 {
        producer.record_event(&format!("key-{n}"), b"{}").await;
    }
    receiver.wait_for(20).await;
    assert_eq!(producer.began.load(Ordering::SeqCst), 0);
    assert_eq!(outbox.count(&format!("SELECT count(*) FROM pg_stat_activity WHERE {LISTENERS}")).await, 1);
    worker.stop().await;
    producer.stop().await;
    other.stop().await;
}
