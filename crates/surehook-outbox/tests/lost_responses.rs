//! Lost database responses and unresponsive connections, injected by a proxy between the worker and PostgreSQL.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use surehook_outbox::worker::notifications::{self, ListenerState};
use surehook_outbox::{Database, Worker, WorkerSettings};
use surehook_runtime::Sessions;
use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::common::{DEADLINE, Outbox, settings};

/// Passes everything on, but breaks the first `breaks` connections on which a statement with these words was executed:
/// PostgreSQL has it and has answered, and nobody hears of it.
struct Proxy {
    directory: tempfile::TempDir,
    broken: Arc<AtomicUsize>,
    opened: Arc<AtomicUsize>,
    /// The way of the connections that are opened now.
    link: Arc<Mutex<Link>>,
}

/// What befalls all connections that share it.
#[derive(Clone, Default)]
struct Link {
    /// Instead of breaking, a connection is held up until this is cancelled.
    held: Option<CancellationToken>,
    /// Nothing gets through any more, and neither side is told.
    dropping: CancellationToken,
}

impl Proxy {
    fn start(server: PathBuf, pattern: &'static str, breaks: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(directory.path().join(".s.PGSQL.5432")).unwrap();
        let broken = Arc::new(AtomicUsize::new(0));
        let (opened, link) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Link::default())));
        let (count, opens, links) = (Arc::clone(&broken), Arc::clone(&opened), Arc::clone(&link));
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                opens.fetch_add(1, Ordering::SeqCst);
                let (link, count) = (links.lock().unwrap().clone(), Arc::clone(&count));
                let mut server = UnixStream::connect(&server).await.unwrap();
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        () = link.dropping.cancelled() => std::future::pending().await,
                        () = pass(&mut client, &mut server, pattern, breaks, count, link.held) => {}
                    }
                });
            }
        });
        Self { directory, broken, opened, link }
    }

    /// Silences all connections that there are, and those that are opened until [`Proxy::open_again`].
    fn drop_traffic(&self) {
        self.link.lock().unwrap().dropping.cancel();
    }

    /// Connections that are opened from now on are well.
    fn open_again(&self) {
        *self.link.lock().unwrap() = Link::default();
    }

    fn url(&self, database: &str) -> String {
        format!("host={} user=postgres dbname={database}", self.directory.path().display())
    }
}

async fn pass(
    client: &mut UnixStream,
    server: &mut UnixStream,
    pattern: &str,
    breaks: usize,
    broken: Arc<AtomicUsize>,
    held: Option<CancellationToken>,
) {
    let (mut request, mut response) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    // A statement is prepared first and executed by the next message; those without parameters are one message.
    let (mut prepared, mut executed) = (false, false);
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let Ok(length @ 1..) = read else { return };
                let request = &request[..length];
                let named = request.windows(pattern.len()).any(|window| window == pattern.as_bytes());
                executed = (prepared && request[0] == b'B') || (named && request[0] == b'Q');
                prepared |= named;
                server.write_all(request).await.unwrap();
            }
            read = server.read(&mut response) => {
                let Ok(length @ 1..) = read else { return };
                if executed && broken.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| (n < breaks).then_some(n + 1)).is_ok() {
                    match &held {
                        Some(held) => held.cancelled().await,
                        None => return,
                    }
                }
                if client.write_all(&response[..length]).await.is_err() {
                    return;
                }
            }
        }
    }
}

fn socket(url: &str) -> PathBuf {
    let host = url.split(' ').find_map(|part| part.strip_prefix("host=")).unwrap();
    Path::new(host).join(".s.PGSQL.5432")
}

fn name(url: &str) -> &str {
    url.split(' ').find_map(|part| part.strip_prefix("dbname=")).unwrap()
}

const CHARGES: &str = "
    CREATE TABLE charges (lane_id bigint);
    CREATE FUNCTION charge() RETURNS trigger LANGUAGE plpgsql AS
        $$ BEGIN INSERT INTO charges VALUES (NEW.lane_id); RETURN NEW; END $$;
    CREATE TRIGGER charge AFTER UPDATE ON outbox_lanes FOR EACH ROW WHEN (NEW.crashes > OLD.crashes) EXECUTE FUNCTION charge()";

/// Delivers 20 lanes of two with the answers to such statements lost; the receiver answers with `status`, and a refusal
/// is the end.
async fn deliver_losing_responses_to(pattern: &'static str, breaks: usize, status: u16) {
    let outbox = Outbox::new().await;
    outbox.sql.batch_execute(CHARGES).await.unwrap();
    // Slower than the recorder gathers, so that it speaks of lanes which are still in hand, too.
    let receiver = Receiver::start(move |_| MockResponse::status(status).after(Duration::from_millis(15))).await;
    // A lease would hold the lanes for more than two minutes.
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000, max_attempts = 1").await;
    for n in 0..40 {
        outbox.record_without_wake(&format!("key-{}", n % 20), format!("{n}").as_bytes()).await;
    }
    let url = outbox.test_database.url();
    let proxy = Proxy::start(socket(url), pattern, breaks);
    let database = Database::connect(&proxy.url(name(url)), "proxied", 8).unwrap();
    let worker = Worker::start(database, settings(), outbox.wake.clone());
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(proxy.broken.load(Ordering::SeqCst), breaks);
    let (state, dead) = if status == 200 { ("published", 0) } else { ("failed", 40) };
    assert_eq!(outbox.states().await, [(state.to_owned(), 40)]);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq").await, dead);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_attempts").await, 40, "nothing is recorded twice");
    assert_eq!(outbox.count("SELECT count(*) FROM charges").await, 0, "nobody is charged");
    assert_eq!(receiver.requests().len(), 40, "nothing is sent twice");
}

#[tokio::test]
async fn claim_with_a_lost_response_is_released_without_penalty() {
    deliver_losing_responses_to("SET owner = $1, epoch = l.epoch + 1", 3, 200).await;
}

#[tokio::test]
async fn record_with_a_lost_response_is_retried_and_written_once() {
    deliver_losing_responses_to("WITH said AS", 3, 200).await;
}

#[tokio::test]
async fn commit_with_a_lost_response_is_retried_and_written_once() {
    // What is plain is one statement; a dead letter is written in a transaction.
    deliver_losing_responses_to("COMMIT", 3, 500).await;
}

#[tokio::test]
async fn stop_after_a_lost_claim_releases_every_lane() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(503)).await;
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
    for n in 0..20 {
        outbox.record_without_wake(&format!("key-{n}"), b"{}").await;
    }
    let url = outbox.test_database.url();
    let proxy = Proxy::start(socket(url), "SET owner = $1, epoch = l.epoch + 1", usize::MAX);
    let database = Database::connect(&proxy.url(name(url)), "proxied", 8).unwrap();
    let worker = Worker::start(database, settings(), outbox.wake.clone());
    outbox.until("SELECT count(*) >= 1 FROM outbox_lanes WHERE owner IS NOT NULL").await;
    worker.stop().await;
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_lanes WHERE owner IS NOT NULL").await, 0);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_lanes WHERE ready_at <= now() AND crashes = 0").await, 20);
}

#[tokio::test]
async fn lane_reclaimed_during_a_read_skips_no_delivery() {
    let outbox = Outbox::new().await;
    let refused_once = AtomicUsize::new(0);
    let receiver = Receiver::start(move |request| {
        let refuses = request.text() == "quick 3" && refused_once.fetch_add(1, Ordering::SeqCst) == 0;
        MockResponse::status(if refuses { 503 } else { 200 })
    })
    .await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let url = outbox.test_database.url();
    let proxy = Proxy::start(socket(url), "AS c (lane_id, after_seq", 1);
    let held = CancellationToken::new();
    proxy.link.lock().unwrap().held = Some(held.clone());
    let database = Database::connect(&proxy.url(name(url)), "proxied", 8).unwrap();
    let settings = WorkerSettings { deliveries_per_read: 4, ..settings() };
    for lane in ["slow", "quick"] {
        for n in 1..=12 {
            outbox.record_without_wake(lane, format!("{lane} {n}").as_bytes()).await;
        }
    }
    outbox
        .sql
        .execute("UPDATE outbox_lanes SET ready_at = 'infinity' WHERE ordering_key = 'quick'", &[])
        .await
        .unwrap();
    let worker = Worker::start(database, settings, outbox.wake.clone());
    // The one lane reads on, and its answer does not come. The other asks meanwhile, is given back, claimed again, and asks once more.
    eventually(DEADLINE, async || (proxy.broken.load(Ordering::SeqCst) == 1).then_some(())).await;
    outbox.sql.execute("UPDATE outbox_lanes SET ready_at = now() WHERE ordering_key = 'quick'", &[]).await.unwrap();
    eventually(DEADLINE, async || receiver.requests().iter().any(|request| request.text() == "quick 6").then_some(()))
        .await;
    held.cancel();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("published".to_owned(), 24)]);
}

/// A worker and a listener behind the proxy.
struct ProxiedWorker {
    outbox: Outbox,
    receiver: Receiver,
    proxy: Proxy,
    worker: Worker,
    listener: JoinHandle<()>,
    listens_again: Arc<AtomicUsize>,
    stop: CancellationToken,
}

impl ProxiedWorker {
    async fn start() -> Self {
        let outbox = Outbox::new().await;
        let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(5))).await;
        outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
        let url = outbox.test_database.url();
        let proxy = Proxy::start(socket(url), "no statement says this", 0);
        let sessions = Sessions::from(8).answering_within(Duration::from_secs(2));
        let database = Database::connect(&proxy.url(name(url)), "proxied", sessions).unwrap();
        let (listens_again, stop) = (Arc::new(AtomicUsize::new(0)), CancellationToken::new());
        let count = Arc::clone(&listens_again);
        let observer: notifications::ListenerObserver = Arc::new(move |seen| {
            count.fetch_add(usize::from(seen == ListenerState::Listening { again: true }), Ordering::SeqCst);
        });
        let running = notifications::run(database.clone(), outbox.wake.clone(), Some(observer), stop.clone());
        let listener = tokio::spawn(running);
        let worker = Worker::start(database, settings(), outbox.wake.clone());
        Self { outbox, receiver, proxy, worker, listener, listens_again, stop }
    }

    async fn record_events(&self, events: usize) {
        for n in 0..events {
            self.outbox.record_without_wake(&format!("key-{}", n % 20), b"{}").await;
        }
    }

    /// Everything is delivered, and news is heard again, though nobody told the listener that it was deaf: it has asked.
    async fn recovers(self, events: i64) {
        self.outbox.drained().await;
        assert_eq!(self.outbox.states().await, [("published".to_owned(), events)]);
        eventually(DEADLINE, async || (self.listens_again.load(Ordering::SeqCst) >= 1).then_some(())).await;
        self.worker.stop().await;
        self.stop.cancel();
        self.listener.await.unwrap();
    }
}

/// As behind a firewall that has forgotten the connections, or a pooler that keeps up its half of them.
#[tokio::test]
async fn unresponsive_connections_are_replaced() {
    let proxied = ProxiedWorker::start().await;
    for round in 1..=3 {
        proxied.record_events(100).await;
        proxied.receiver.wait_for(100 * round - 70).await;
        proxied.proxy.drop_traffic();
        proxied.proxy.open_again();
    }
    let opened = Arc::clone(&proxied.proxy.opened);
    proxied.recovers(300).await;
    let opened = opened.load(Ordering::SeqCst);
    assert!(opened <= 60, "{opened} connections, for 6 at a time and 3 silences");
}

/// As when every packet is dropped: those of new connections, too.
async fn recovers_from_partition(time: Duration) {
    let proxied = ProxiedWorker::start().await;
    proxied.record_events(100).await;
    proxied.receiver.wait_for(30).await;
    let (opened, began) = (Arc::clone(&proxied.proxy.opened), Instant::now());
    proxied.proxy.drop_traffic();
    let before = opened.load(Ordering::SeqCst);
    // Others can still commit.
    proxied.record_events(100).await;
    eventually(2 * time, async || (began.elapsed() >= time).then_some(())).await;
    let tried = opened.load(Ordering::SeqCst) - before;
    // On a busy machine, the commits above can outlast the planned outage.
    let time = began.elapsed();
    proxied.proxy.open_again();
    proxied.recovers(200).await;
    // Six loops, each of which waits some seconds for an answer.
    let tries_max = 6 * (1 + usize::try_from(time.as_secs()).unwrap() / 5);
    assert!((1..=tries_max).contains(&tried), "{tried} connections tried in {time:?}, not at most {tries_max}");
}

#[tokio::test]
async fn worker_recovers_from_a_ten_second_network_partition() {
    recovers_from_partition(Duration::from_secs(10)).await;
}

#[tokio::test]
#[ignore = "takes over two minutes; `./test --long` runs it"]
async fn worker_recovers_from_a_two_minute_network_partition() {
    recovers_from_partition(Duration::from_secs(120)).await;
}

/// A confirmation ages while its statement runs, so one check at a time would leave gaps on a slow database.
#[tokio::test]
async fn a_check_of_the_settings_does_not_wait_for_the_previous_one() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(DEADLINE)).await;
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
    outbox.record_without_wake("key", b"{}").await;
    let url = outbox.test_database.url();
    let proxy = Proxy::start(socket(url), "SELECT id, (SELECT updated_at FROM endpoints", 3);
    proxy.link.lock().unwrap().held = Some(CancellationToken::new());
    let sessions = Sessions::with_worker(16).answering_within(DEADLINE * 2);
    let database = Database::connect(&proxy.url(name(url)), "proxied", sessions).unwrap();

    let _worker = Worker::start(database, settings(), outbox.wake.clone());
    eventually(DEADLINE, async || (proxy.broken.load(Ordering::SeqCst) == 3).then_some(())).await;
}
