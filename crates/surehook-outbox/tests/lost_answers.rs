//! The connection breaks after PostgreSQL has committed and before its answer arrives, or nothing more comes over it and it stays
//! open. A proxy between worker and database does that, the first to one kind of statement, of its choice.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::common::{Outbox, SOON, settings};
use surehook_outbox::worker::notifications::{self, NewsSeen};
use surehook_outbox::{Database, Sessions, Worker, WorkerSettings};
use surehook_testkit::eventually;
use surehook_testkit::receiver::{Answer, Receiver};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// Passes everything on, but breaks the first `breaks` connections on which a statement with these words was executed:
/// PostgreSQL has it and has answered, and nobody hears of it.
struct Proxy {
    folder: tempfile::TempDir,
    broken: Arc<AtomicUsize>,
    opened: Arc<AtomicUsize>,
    /// The way of the connections that are opened now.
    way: Arc<Mutex<Way>>,
}

/// What befalls all connections that share it.
#[derive(Clone, Default)]
struct Way {
    /// Instead of breaking, a connection is held up until this is cancelled.
    held: Option<CancellationToken>,
    /// Nothing gets through any more, and neither side is told.
    silent: CancellationToken,
}

impl Proxy {
    fn start(server: PathBuf, words: &'static str, breaks: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join(".s.PGSQL.5432")).unwrap();
        let broken = Arc::new(AtomicUsize::new(0));
        let (opened, way) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Way::default())));
        let (count, opens, ways) = (Arc::clone(&broken), Arc::clone(&opened), Arc::clone(&way));
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                opens.fetch_add(1, Ordering::SeqCst);
                let (way, count) = (ways.lock().unwrap().clone(), Arc::clone(&count));
                let mut server = UnixStream::connect(&server).await.unwrap();
                tokio::spawn(async move {
                    tokio::select! {
                        biased;
                        () = way.silent.cancelled() => std::future::pending().await,
                        () = pass(&mut client, &mut server, words, breaks, count, way.held) => {}
                    }
                });
            }
        });
        Self { folder, broken, opened, way }
    }

    /// Silences all connections that there are, and those that are opened until [`Proxy::open_again`].
    fn silence(&self) {
        self.way.lock().unwrap().silent.cancel();
    }

    /// Connections that are opened from now on are well.
    fn open_again(&self) {
        *self.way.lock().unwrap() = Way::default();
    }

    fn url(&self, database: &str) -> String {
        format!("host={} user=postgres dbname={database}", self.folder.path().display())
    }
}

async fn pass(
    client: &mut UnixStream,
    server: &mut UnixStream,
    words: &str,
    breaks: usize,
    broken: Arc<AtomicUsize>,
    held: Option<CancellationToken>,
) {
    let (mut asked, mut answered) = (vec![0; 1 << 20], vec![0; 1 << 20]);
    // A statement is prepared first and executed by the next message; those without parameters are one message.
    let (mut prepared, mut executed) = (false, false);
    loop {
        tokio::select! {
            read = client.read(&mut asked) => {
                let Ok(length @ 1..) = read else { return };
                let asked = &asked[..length];
                let named = asked.windows(words.len()).any(|window| window == words.as_bytes());
                executed = (prepared && asked[0] == b'B') || (named && asked[0] == b'Q');
                prepared |= named;
                server.write_all(asked).await.unwrap();
            }
            read = server.read(&mut answered) => {
                let Ok(length @ 1..) = read else { return };
                if executed && broken.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |n| (n < breaks).then_some(n + 1)).is_ok() {
                    match &held {
                        Some(held) => held.cancelled().await,
                        None => return,
                    }
                }
                if client.write_all(&answered[..length]).await.is_err() {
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
async fn deliver_without_answers_to(words: &'static str, breaks: usize, status: u16) {
    let outbox = Outbox::new().await;
    outbox.sql.batch_execute(CHARGES).await.unwrap();
    // Slower than the recorder gathers, so that it speaks of lanes which are still in hand, too.
    let receiver = Receiver::start(move |_| Answer::status(status).after(Duration::from_millis(15))).await;
    // A lease would hold the lanes for more than two minutes.
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 60000, max_attempts = 1").await;
    for n in 0..40 {
        outbox.tell_quietly(&format!("key-{}", n % 20), format!("{n}").as_bytes()).await;
    }
    let url = outbox.test_database.url();
    let proxy = Proxy::start(socket(url), words, breaks);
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
async fn a_claim_whose_answer_is_lost_is_given_back_at_once_and_charged_to_nobody() {
    deliver_without_answers_to("SET owner = $1, epoch = l.epoch + 1", 3, 200).await;
}

#[tokio::test]
async fn a_record_whose_answer_is_lost_is_said_again_and_written_once() {
    deliver_without_answers_to("WITH said AS", 3, 200).await;
}

#[tokio::test]
async fn a_commit_whose_answer_is_lost_is_said_again_and_written_once() {
    // What is plain is one statement; a dead letter is written in a transaction.
    deliver_without_answers_to("COMMIT", 3, 500).await;
}

#[tokio::test]
async fn a_stop_right_after_a_lost_claim_leaves_no_lane_behind() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| Answer::status(503)).await;
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 60000").await;
    for n in 0..20 {
        outbox.tell_quietly(&format!("key-{n}"), b"{}").await;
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
async fn a_lane_that_comes_back_while_it_still_reads_on_misses_nothing() {
    let outbox = Outbox::new().await;
    let refused_once = AtomicUsize::new(0);
    let receiver = Receiver::start(move |request| {
        let refuses = request.text() == "quick 3" && refused_once.fetch_add(1, Ordering::SeqCst) == 0;
        Answer::status(if refuses { 503 } else { 200 })
    })
    .await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let url = outbox.test_database.url();
    let proxy = Proxy::start(socket(url), "AS c (lane_id, after_seq", 1);
    let held = CancellationToken::new();
    proxy.way.lock().unwrap().held = Some(held.clone());
    let database = Database::connect(&proxy.url(name(url)), "proxied", 8).unwrap();
    let settings = WorkerSettings { deliveries_per_read: 4, ..settings() };
    for lane in ["slow", "quick"] {
        for n in 1..=12 {
            outbox.tell_quietly(lane, format!("{lane} {n}").as_bytes()).await;
        }
    }
    outbox
        .sql
        .execute("UPDATE outbox_lanes SET ready_at = 'infinity' WHERE ordering_key = 'quick'", &[])
        .await
        .unwrap();
    let worker = Worker::start(database, settings, outbox.wake.clone());
    // The one lane reads on, and its answer does not come. The other asks meanwhile, is given back, claimed again, and asks once more.
    eventually(SOON, async || (proxy.broken.load(Ordering::SeqCst) == 1).then_some(())).await;
    outbox.sql.execute("UPDATE outbox_lanes SET ready_at = now() WHERE ordering_key = 'quick'", &[]).await.unwrap();
    eventually(SOON, async || receiver.requests().iter().any(|request| request.text() == "quick 6").then_some(()))
        .await;
    held.cancel();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("published".to_owned(), 24)]);
}

/// A worker and a listener behind the proxy.
struct Behind {
    outbox: Outbox,
    receiver: Receiver,
    proxy: Proxy,
    worker: Worker,
    listener: JoinHandle<()>,
    listens_again: Arc<AtomicUsize>,
    stop: CancellationToken,
}

impl Behind {
    async fn start() -> Self {
        let outbox = Outbox::new().await;
        let receiver = Receiver::start(|_| Answer::status(200).after(Duration::from_millis(5))).await;
        outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 60000").await;
        let url = outbox.test_database.url();
        let proxy = Proxy::start(socket(url), "no statement says this", 0);
        let sessions = Sessions::from(8).answering_within(Duration::from_secs(2));
        let database = Database::connect(&proxy.url(name(url)), "proxied", sessions).unwrap();
        let (listens_again, stop) = (Arc::new(AtomicUsize::new(0)), CancellationToken::new());
        let count = Arc::clone(&listens_again);
        let observer: notifications::NewsObserver = Arc::new(move |seen| {
            count.fetch_add(usize::from(seen == NewsSeen::Listening { again: true }), Ordering::SeqCst);
        });
        let running = notifications::run(database.clone(), outbox.wake.clone(), Some(observer), stop.clone());
        let listener = tokio::spawn(running);
        let worker = Worker::start(database, settings(), outbox.wake.clone());
        Self { outbox, receiver, proxy, worker, listener, listens_again, stop }
    }

    async fn tell(&self, events: usize) {
        for n in 0..events {
            self.outbox.tell_quietly(&format!("key-{}", n % 20), b"{}").await;
        }
    }

    /// Everything is delivered, and news is heard again, though nobody told the listener that it was deaf: it has asked.
    async fn recovers(self, events: i64) {
        self.outbox.drained().await;
        assert_eq!(self.outbox.states().await, [("published".to_owned(), events)]);
        eventually(SOON, async || (self.listens_again.load(Ordering::SeqCst) >= 1).then_some(())).await;
        self.worker.stop().await;
        self.stop.cancel();
        self.listener.await.unwrap();
    }
}

/// As behind a firewall that has forgotten the connections, or a pooler that keeps up its half of them.
#[tokio::test]
async fn connections_that_fall_silent_are_given_up_and_nothing_waits_for_them() {
    let behind = Behind::start().await;
    for round in 1..=3 {
        behind.tell(100).await;
        behind.receiver.wait_for(100 * round - 70).await;
        behind.proxy.silence();
        behind.proxy.open_again();
    }
    let opened = Arc::clone(&behind.proxy.opened);
    behind.recovers(300).await;
    let opened = opened.load(Ordering::SeqCst);
    assert!(opened <= 60, "{opened} connections, for 6 at a time and 3 silences");
}

/// As when every packet is dropped: those of new connections, too.
async fn nothing_gets_through_for(time: Duration) {
    let behind = Behind::start().await;
    behind.tell(100).await;
    behind.receiver.wait_for(30).await;
    let (opened, began) = (Arc::clone(&behind.proxy.opened), Instant::now());
    behind.proxy.silence();
    let before = opened.load(Ordering::SeqCst);
    // Others can still commit.
    behind.tell(100).await;
    eventually(2 * time, async || (began.elapsed() >= time).then_some(())).await;
    let tried = opened.load(Ordering::SeqCst) - before;
    // On a busy machine, the commits above can outlast the planned outage.
    let time = began.elapsed();
    behind.proxy.open_again();
    behind.recovers(200).await;
    // Six loops, each of which waits some seconds for an answer.
    let tries_max = 6 * (1 + usize::try_from(time.as_secs()).unwrap() / 5);
    assert!((1..=tries_max).contains(&tried), "{tried} connections tried in {time:?}, not at most {tries_max}");
}

#[tokio::test]
async fn a_database_from_which_nothing_comes_for_ten_seconds_needs_nobody_afterwards() {
    nothing_gets_through_for(Duration::from_secs(10)).await;
}

#[tokio::test]
#[ignore = "takes over two minutes; `./test --long` runs it"]
async fn a_database_from_which_nothing_comes_for_two_minutes_needs_nobody_afterwards() {
    nothing_gets_through_for(Duration::from_secs(120)).await;
}
