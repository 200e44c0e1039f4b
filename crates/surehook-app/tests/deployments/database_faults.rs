//! A commit still arrives if the database is unavailable or slow, or if one of its responses is lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use surehook_app::deployments::{DeploymentGate, decide_due};
use surehook_outbox::WorkerSettings;
use surehook_outbox::store::lanes::claim::LEASE_MARGIN;
use surehook_outbox::worker::{Admitted, Gate, GateFuture, GatedRequest, Passage, RequestEnd, Worker};
use surehook_runtime::{Database, Sessions};
use surehook_test_app::TestApp;
use surehook_testkit::{DEADLINE, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::hosted;

/// Only the statement that records the start of a request has these words.
const START_OF_REQUEST: &[u8] = b"INSERT INTO deployed_commits";

/// What happens to the responses of the database.
#[derive(Clone)]
enum Fault {
    /// Each takes this long.
    Delay(Duration),
    /// The one to the start of a request is held until this is cancelled, and its connection then breaks. Later ones pass.
    LostStart(CancellationToken),
}

/// A pool whose connections have a fault.
struct FaultyDatabase {
    database: Database,
    _proxy: AbortOnDropHandle<()>,
    _directory: tempfile::TempDir,
}

impl FaultyDatabase {
    fn new(test: &TestApp, fault: Fault) -> Self {
        let socket = |directory: &Path| directory.join(".s.PGSQL.5432");
        let host = test.database_url().split(' ').find_map(|part| part.strip_prefix("host=")).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(socket(directory.path())).unwrap();
        let proxy = AbortOnDropHandle::new(tokio::spawn(accept(listener, socket(Path::new(host)), fault)));

        let url = test.database_url().replace(host, directory.path().to_str().unwrap());
        let database = Database::connect(&url, "faulty", Sessions::with_worker(16)).unwrap();
        Self { database, _proxy: proxy, _directory: directory }
    }

    fn start_worker(&self, test: &TestApp) -> Worker {
        let settings = WorkerSettings { gate: Some(Arc::new(DeploymentGate)), ..WorkerSettings::default() };
        Worker::start(self.database.clone(), settings, test.wake.clone())
    }
}

async fn accept(listener: UnixListener, server: PathBuf, fault: Fault) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(carry(client, UnixStream::connect(&server).await.unwrap(), fault.clone()));
    }
}

async fn carry(mut client: UnixStream, mut server: UnixStream, fault: Fault) -> std::io::Result<()> {
    let mut request = vec![0; 1 << 16];
    let mut response = vec![0; 1 << 16];
    // A statement is prepared by one message, and executed by the next.
    let mut is_prepared = false;
    let mut is_executed = false;
    loop {
        tokio::select! {
            length = client.read(&mut request) => {
                let request @ [_, ..] = &request[..length?] else { return Ok(()) };
                is_executed = is_prepared;
                is_prepared = request.windows(START_OF_REQUEST.len()).any(|words| words == START_OF_REQUEST);
                if let Fault::Delay(delay) = fault {
                    tokio::time::sleep(delay).await;
                }
                server.write_all(request).await?;
            }
            length = server.read(&mut response) => {
                let response @ [_, ..] = &response[..length?] else { return Ok(()) };
                if let Fault::LostStart(breaks) = &fault && is_executed && !breaks.is_cancelled() {
                    breaks.cancelled().await;
                    return Ok(());
                }
                client.write_all(response).await?;
            }
        }
    }
}

/// Admits every request, but takes longer than the lease of a claim allows.
struct SlowGate;

impl Gate for SlowGate {
    fn admit<'a>(&'a self, _: &'a Database, _: &'a GatedRequest) -> GateFuture<'a, Passage> {
        Box::pin(async {
            tokio::time::sleep(LEASE_MARGIN).await;
            Ok(Passage::Send(Box::new(Self)))
        })
    }
}

impl Admitted for SlowGate {
    fn start(&mut self) -> GateFuture<'_, bool> {
        Box::pin(async { Ok(true) })
    }

    fn end<'a>(&'a self, _: &'a Database, _: RequestEnd) -> GateFuture<'a, ()> {
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test]
async fn a_request_follows_an_admission_that_outlasts_the_margin_of_its_lease() {
    let test = TestApp::new().await;
    let (stage, work) = hosted(&test, "latest", json!({})).await;
    let commit = stage.push(&work, "file").await;

    let settings = WorkerSettings { gate: Some(Arc::new(SlowGate)), ..WorkerSettings::default() };
    let _worker = Worker::start(test.database.clone(), settings, test.wake.clone());
    let arrived = async || stage.hook.requests().first().map(|request| request.text().to_owned());
    assert!(eventually(DEADLINE, arrived).await.contains(&commit));
}

#[tokio::test]
async fn the_end_of_a_request_is_recorded_after_an_outage() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "latest", json!({})).await;
    let outage = "
        CREATE SEQUENCE tries;
        CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('tries') <= 2 THEN RAISE cannot_connect_now; END IF;
            RETURN NEW;
        END $$;
        CREATE TRIGGER outage BEFORE UPDATE ON deployments FOR EACH ROW
            WHEN (OLD.busy_until IS NOT NULL AND NEW.busy_until IS NULL) EXECUTE FUNCTION refuse()";
    test.execute(outage).await;
    let _worker = test.start_worker();

    let first = stage.push(&work, "file").await;
    assert_eq!(stage.sent().await, [&*first]);
    assert_eq!(test.count(&format!("SELECT count(*) FROM deployments WHERE sent_sha = '{first}'")).await, 1);
    let fix = stage.push(&work, "file").await;
    assert_eq!(stage.sent().await, [first, fix]);
}

#[tokio::test]
async fn a_request_that_was_recorded_but_never_started_holds_nothing() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({})).await;
    let breaks = CancellationToken::new();
    let faulty = FaultyDatabase::new(&test, Fault::LostStart(breaks.clone()));
    let _worker = faulty.start_worker(&test);

    let higher = work.commit("file", "2.0").await;
    test.push(&work, "HEAD:refs/tags/v2.0").await;
    stage.sent().await;
    stage.report(&higher, "ci/test", "success").await;
    stage.decide_until("EXISTS (SELECT FROM deployments WHERE busy_until IS NOT NULL)").await;
    stage.report(&higher, "ci/test", "failure").await;
    breaks.cancel();
    assert!(stage.sent().await.is_empty());
    assert_eq!(test.count("SELECT count(*) FROM deployed_commits").await, 0);

    work.ok(["checkout", "--quiet", "--detach", "HEAD^"]).await;
    let backport = work.commit("file", "1.9.1").await;
    test.push(&work, "HEAD:refs/tags/v1.9.1").await;
    stage.report(&backport, "ci/test", "success").await;
    assert_eq!(stage.sent().await, [backport]);
}

#[tokio::test]
#[ignore = "takes minutes; `./test --long` runs it"]
async fn a_passed_commit_arrives_if_each_statement_takes_a_second() {
    let test = TestApp::new().await;
    let (mut stage, work) = hosted(&test, "if-passed", json!({ "require_status": ["ci/test"] })).await;
    let worker = test.start_worker();
    let first = stage.push_passing(&work, "file").await;
    let commit = stage.push(&work, "file").await;
    assert_eq!(stage.sent().await, [first]);
    worker.stop().await;

    stage.report(&commit, "ci/test", "success").await;
    let slow = FaultyDatabase::new(&test, Fault::Delay(Duration::from_secs(1)));
    let _worker = slow.start_worker(&test);
    // A server repeats a round that has failed.
    let decide = async {
        loop {
            if let Err(error) = decide_due(&slow.database, test.storage.storage_id).await {
                eprintln!("cannot decide about deployments: {error:?}");
            }
        }
    };

    let arrived = async || stage.hook.requests().get(1).map(|request| request.text().to_owned());
    tokio::select! {
        body = eventually(Duration::from_mins(10), arrived) => assert!(body.contains(&commit)),
        () = decide => {}
    }
}
