//! A restore loses no event, whether the disk or the database is older. Repeated events keep their ids.

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use surehook_capture::capture::directory;
use surehook_testkit::git::Checkout;
use surehook_testkit::postgres::{self, Client, TestDatabase};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{eventually, try_eventually};

use crate::world::{DEADLINE, Running, World};

/// A restored data directory and database.
struct Restored {
    database: TestDatabase,
    data: PathBuf,
    sql: Client,
}

impl World {
    fn backup(&self, name: &str) -> PathBuf {
        let directory = self.data().join(name);
        self.run(&["backup", directory.to_str().unwrap()]);
        directory
    }

    async fn restore(&self, backup: &Path) -> Restored {
        let (database, data) = (postgres::empty_database().await, backup.with_extension("restored"));
        let arguments = ["restore", backup.to_str().unwrap(), "--data", data.to_str().unwrap(), "--resume"];
        let output = self.command(database.url(), &arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let again = self.command(database.url(), &arguments).output().unwrap();
        assert!(!again.status.success(), "what is there already is not overwritten");
        let sql = database.client().await;
        Restored { database, data, sql }
    }

    fn serve_from(&self, url: &str, data: &Path) -> Running {
        let config = self.data().join("surehook.toml");
        let (config, data) = (config.to_str().unwrap(), data.to_str().unwrap());
        self.start_with(url, &["serve", "--listen", "127.0.0.1:0", "--config", config, "--data", data])
    }

    /// Waits until so many events are recorded and all are delivered.
    async fn until_delivered(&self, sql: &Client, events: usize) -> Vec<Event> {
        let lanes = "SELECT l::text FROM outbox_lanes AS l WHERE ready_at IS NOT NULL";
        let mut last = (0, Vec::new());
        let done = try_eventually(DEADLINE, async || {
            let recorded = recorded(sql).await;
            let pending: Vec<String> = sql.query(lanes, &[]).await.unwrap().iter().map(|row| row.get(0)).collect();
            last = (recorded.len(), pending);
            (last.0 >= events && last.1.is_empty()).then_some(recorded)
        })
        .await;
        done.unwrap_or_else(|| {
            let log = self.log();
            panic!("{} of {events} events recorded, lanes with work left: {:#?}\n{log}", last.0, last.1)
        })
    }
}

/// The fields of a push event that these tests compare.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    id: String,
    name: String,
    before: String,
    after: String,
    sequence: i64,
    epoch: String,
    reconstructed: bool,
}

async fn recorded(sql: &Client) -> Vec<Event> {
    let pushes = "SELECT payload FROM outbox_events WHERE event_type = 'RepositoryPushed'";
    let rows = sql.query(pushes, &[]).await.unwrap();
    let recorded = |row: &tokio_postgres::Row| {
        let payload: Value = serde_json::from_slice(row.get(0)).unwrap();
        let text = |field: &str| payload[field].as_str().unwrap().to_owned();
        Event {
            id: text("event_id"),
            name: text("ref"),
            before: text("before"),
            after: text("after"),
            sequence: payload["sequence"].as_i64().unwrap(),
            epoch: text("sequence_epoch"),
            reconstructed: payload["reconstructed"].as_bool().unwrap(),
        }
    };
    rows.iter().map(recorded).collect()
}

fn ids(recorded: &[Event]) -> BTreeSet<&str> {
    recorded.iter().map(|recorded| recorded.id.as_str()).collect()
}

fn webhook_ids(requests: &[surehook_testkit::receiver::Request]) -> HashSet<String> {
    requests.iter().map(|request| request.header("x-webhook-id").unwrap().to_owned()).collect()
}

async fn push(work: &Checkout<'_>, text: &str, refspec: &str) -> String {
    let commit = work.commit("file", text).await;
    work.ok(["push", "--quiet", "--force", "origin", refspec]).await;
    commit
}

/// How many values the branches of a bare repository have had: the lines of their logs up to the one that led to the value
/// of now. A copy made amid pushes can have a line more: git writes it before it moves the ref.
async fn values_on_disk(bare: &Checkout<'_>) -> usize {
    let branches = bare.ok(["for-each-ref", "--format=%(objectname) %(refname)", "refs/heads"]).await;
    let values = branches.lines().map(|line| {
        let (value, name) = line.split_once(' ').unwrap();
        let log = std::fs::read_to_string(bare.path().join("logs").join(name)).unwrap();
        let led_here = |(line, _): &(&str, usize)| line.split(' ').nth(1) == Some(value);
        log.lines().zip(1..).filter(led_here).last().expect("the log has the value of the ref").1
    });
    values.sum()
}

#[tokio::test]
async fn backup_during_pushes_is_consistent_and_the_restored_server_resumes() {
    const CLIENTS: usize = 3;
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "app", &receiver.url("/"), &["--retry-max-delay", "200ms"]);
    let over = AtomicBool::new(false);
    let client = async |n: usize| {
        let work = world.git.init(&format!("work-{n}")).await;
        for round in 0.. {
            work.commit("file", &format!("{n}.{round}")).await;
            work.ok(["push", "--quiet", &url, &format!("HEAD:branch-{n}")]).await;
            if over.load(Ordering::SeqCst) {
                return;
            }
        }
    };
    let taken = async {
        receiver.wait_for(5 * CLIENTS).await;
        // On another thread, so that the clients keep pushing.
        let arguments = ["backup", world.data().join("monday").to_str().unwrap()].map(str::to_owned);
        let mut command = world.command(&world.database_url, &arguments.each_ref().map(String::as_str));
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let already = receiver.requests().len();
        receiver.wait_for(already + 2 * CLIENTS).await;
        over.store(true, Ordering::SeqCst);
    };
    futures_util::join!(taken, futures_util::future::join_all((0..CLIENTS).map(client)));
    world.drained().await;
    let original = recorded(&world.sql).await;
    // The machine is gone.
    server.signal("KILL");
    server.ended().await;

    let restored = world.restore(&world.data().join("monday")).await;
    let known = recorded(&restored.sql).await;
    let bare = world.git.at(restored.data.join("repositories/app.git"));
    bare.ok(["fsck", "--strict", "--connectivity-only"]).await;
    let before = receiver.requests();
    let server = world.serve_from(restored.database.url(), &restored.data);
    let disk = values_on_disk(&bare).await;
    let now = world.until_delivered(&restored.sql, disk).await;
    assert_eq!(now.len(), disk, "each value of the restored disk has an event, and no other");
    assert!(ids(&now).is_subset(&ids(&original)), "under the ids that they had");
    let after = receiver.requests()[before.len()..].to_vec();
    assert!(webhook_ids(&after).is_subset(&webhook_ids(&before)), "so a receiver swallows what it has seen");
    println!("{} of {} events were in the dump, {disk} on the disk", known.len(), original.len());

    let work = world.git.init("afterwards").await;
    let url = url.replace(url.split(['@', '/']).nth(3).unwrap(), &server.address);
    let commit = work.commit("file", "afterwards").await;
    work.ok(["push", "--quiet", &url, "HEAD:afterwards"]).await;
    let now = world.until_delivered(&restored.sql, disk + 1).await;
    let newest = now.iter().find(|recorded| recorded.after == commit).unwrap();
    assert_ne!(newest.epoch, original[0].epoch, "the original has used this number");
    let epochs: HashSet<&str> = now.iter().map(|recorded| recorded.epoch.as_str()).collect();
    assert_eq!(epochs.len(), 2);
}

#[tokio::test]
async fn disk_older_than_the_database_is_held_and_then_reports_only_the_current_ref_values() {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "app", &receiver.url("/"), &["--retry-max-delay", "200ms"]);
    let work = world.checkout(&url).await;
    let mut commits = Vec::new();
    for n in 0..3 {
        commits.push(push(&work, &n.to_string(), "HEAD:main").await);
    }
    work.ok(["push", "--quiet", "origin", "HEAD:untouched"]).await;
    world.drained().await;
    let base = world.backup("base");
    for n in 3..5 {
        commits.push(push(&work, &n.to_string(), "HEAD:main").await);
    }
    work.ok(["push", "--quiet", "origin", "HEAD:later"]).await;
    world.drained().await;
    let original = recorded(&world.sql).await;
    assert_eq!(original.len(), 7);
    server.signal("TERM");
    server.ended().await;

    let restored = world.restore(&base).await;
    let server = world.serve_from(&world.database_url, &restored.data);
    world.until("the hold", "SELECT count(*) FROM alerts WHERE kind = 'repository_held'").await;
    assert_eq!(world.push_events().await, 7);
    let preview = world.run(&["repo", "confirm", "app", "--dry-run", "--data", restored.data.to_str().unwrap()]);
    assert!(preview.contains("stale copy") && preview.contains("refs/heads/later: deleted"), "{preview}");
    assert!(preview.contains("With --skip"), "{preview}");
    let plain = ["repo", "confirm", "app", "--data", restored.data.to_str().unwrap()];
    let refusal = world.command(&world.database_url, &plain).output().unwrap();
    let message = String::from_utf8_lossy(&refusal.stderr);
    assert!(!refusal.status.success() && message.contains("--skip") && message.contains("--send"), "{message}");
    assert_eq!(world.push_events().await, 7);
    world.run(&["repo", "confirm", "app", "--send", "--data", restored.data.to_str().unwrap()]);
    let now = world.until_delivered(&world.sql, 9).await;
    let fresh: Vec<&Event> = now.iter().filter(|recorded| !ids(&original).contains(recorded.id.as_str())).collect();
    let of = |name: &str| {
        let found = fresh.iter().find(|recorded| recorded.name == name);
        found.map(|recorded| (recorded.before.as_str(), recorded.after.as_str(), recorded.reconstructed))
    };
    let zeros = "0".repeat(40);
    assert_eq!(fresh.len(), 2, "{fresh:?}");
    assert_eq!(of("refs/heads/main"), Some((commits[4].as_str(), commits[2].as_str(), true)));
    assert_eq!(of("refs/heads/later"), Some((commits[4].as_str(), zeros.as_str(), false)));

    // Pushing the lost commits again produces new events.
    let url = url.replace(url.split(['@', '/']).nth(3).unwrap(), &server.address);
    work.ok(["push", "--quiet", &url, &format!("{}:main", commits[3])]).await;
    work.ok(["push", "--quiet", &url, "HEAD:main", "HEAD:later"]).await;
    let now = world.until_delivered(&world.sql, 12).await;
    assert_eq!(now.len(), 12);
    let sequences: BTreeSet<i64> = now.iter().map(|recorded| recorded.sequence).collect();
    assert_eq!(sequences, (1..=12).collect(), "no number twice, none left out");
    assert!(now.iter().all(|recorded| recorded.epoch == original[0].epoch));
    assert_eq!(webhook_ids(&receiver.requests()).len(), 12, "none is taken for a repeat");
    let last = now
        .iter()
        .filter(|recorded| recorded.name == "refs/heads/main")
        .max_by_key(|recorded| recorded.sequence)
        .unwrap();
    assert_eq!((last.before.as_str(), last.after.as_str()), (commits[3].as_str(), commits[4].as_str()));
}

/// The ref and commit of each request to `path`, by ref and then in the order of arrival. A capture from disk cannot
/// order the pushes of one second across refs.
fn pushes_to(requests: &[surehook_testkit::receiver::Request], path: &str) -> Vec<String> {
    let describe = |request: &surehook_testkit::receiver::Request| {
        let body: Value = serde_json::from_str(request.text()).unwrap();
        format!("{} {}", body["ref"].as_str().unwrap(), body["after"].as_str().unwrap())
    };
    let mut pushes = Vec::from_iter(requests.iter().filter(|request| request.path == path).map(describe));
    pushes.sort_by_key(|push| push.split(' ').next().map(str::to_owned));
    pushes
}

#[tokio::test]
async fn after_a_lost_database_only_the_newest_push_of_each_ref_is_sent() {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    let endpoints: [(&str, &[&str]); 4] = [
        ("idle", &[]),
        ("behind", &["--format", "github"]),
        ("unordered", &["--unordered"]),
        ("blocking", &["--on-dead", "block"]),
    ];
    for (name, options) in endpoints {
        world.endpoint(name, "app", &receiver.url(&format!("/{name}")), options);
    }
    let work = world.checkout(&url).await;
    let mut pushed = Vec::new();
    let mut push_to = async |name: &str| {
        let commit = push(&work, &pushed.len().to_string(), &format!("HEAD:{name}")).await;
        pushed.push(format!("{name} {commit}"));
    };

    // The backup has one pending push, which is delivered afterwards.
    world.run(&["endpoint", "pause", "behind"]);
    push_to("refs/heads/main").await;
    world.until("the first push", "SELECT count(*) / 3 FROM outbox_status WHERE status = 'published'").await;
    let backup = world.backup("monday");
    world.run(&["endpoint", "resume", "behind"]);
    for name in ["refs/tags/v1", "refs/heads/main", "refs/heads/main", "refs/tags/v2", "refs/heads/main"] {
        push_to(name).await;
    }
    world.drained().await;
    server.signal("TERM");
    server.ended().await;
    let known = receiver.requests().len();

    // A worker runs before the server has captured anything. Its application's event shows that it is sending.
    let restored = world.restore(&backup).await;
    let run = |arguments: &[&str]| {
        let output = world.command(restored.database.url(), arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    };
    run(&["endpoint", "resume", "behind"]);
    run(&["endpoint", "add", "shop", "--aggregate", "order", "--allow-private", "--url", &receiver.url("/shop")]);
    restored.sql.batch_execute("SELECT outbox_enqueue('Paid', 'order', '{}'::bytea)").await.unwrap();
    let _worker = world.start_with(restored.database.url(), &["worker", "--listen", "127.0.0.1:0"]);
    assert_eq!(receiver.wait_for(known + 1).await[known].path, "/shop");

    let _server = world.serve_with(restored.database.url());
    world.until_delivered(&restored.sql, 6).await;
    let repeated = &receiver.requests()[known..];
    let newest = [&pushed[5], &pushed[1], &pushed[4]].map(String::as_str);
    assert_eq!(pushes_to(repeated, "/idle"), newest);
    assert_eq!(pushes_to(repeated, "/behind"), newest);
    assert_eq!(pushes_to(repeated, "/unordered"), newest);
    assert_eq!(pushes_to(repeated, "/blocking"), [2, 3, 5, 1, 4].map(|index| pushed[index].as_str()));
    let letters = "SELECT string_agg(endpoint_name, ' ' ORDER BY endpoint_name) FROM outbox_dlq
                    WHERE reason = 'outdated'";
    let letters: String = restored.sql.query_one(letters, &[]).await.unwrap().get(0);
    assert_eq!(letters, "behind behind behind idle idle unordered unordered");

    // Nothing is lost: the dead letters can be sent.
    let known = receiver.requests().len();
    run(&["dlq", "replay", "--endpoint", "behind", "--force"]);
    let replayed = receiver.wait_for(known + 3).await;
    assert_eq!(pushes_to(&replayed[known..], "/behind"), [&pushed[0], &pushed[2], &pushed[3]].map(String::as_str));
}

#[tokio::test]
async fn a_failover_repeats_every_lost_push() {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let backup = world.backup("standby");
    let work = world.checkout(&url).await;
    for text in ["1", "2", "3"] {
        push(&work, text, "HEAD:refs/heads/main").await;
    }
    world.drained().await;
    server.signal("TERM");
    server.ended().await;

    // A promoted standby has the same data as this dump, but is no copy, and no command of surehook has prepared it.
    let standby = postgres::empty_database().await;
    let settings = surehook_runtime::Database::connect(standby.url(), "test", 1).unwrap();
    let version = settings.major_version().await.unwrap();
    let dump = backup.join("database.dump");
    surehook_store::postgres::dump::restore(settings.settings(), version, &dump, None).await.unwrap();
    standby.client().await.batch_execute("UPDATE outbox_identity SET home = outbox_location()").await.unwrap();
    let _server = world.serve_with(standby.url());
    world.until_delivered(&standby.client().await, 3).await;
    let requests = receiver.requests();
    assert_eq!(pushes_to(&requests[3..], "/"), pushes_to(&requests[..3], "/"));
}

#[tokio::test]
async fn resuming_a_loaded_dump_repeats_only_the_newest_push() {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let dump = postgres::dump(&world.database_url, &[]);
    let work = world.checkout(&url).await;
    for text in ["1", "2", "3"] {
        push(&work, text, "HEAD:refs/heads/main").await;
    }
    world.drained().await;
    server.signal("TERM");
    server.ended().await;

    let copy = postgres::empty_database().await;
    postgres::load(copy.url(), &dump);
    assert!(world.command(copy.url(), &["restore", "--resume"]).output().unwrap().status.success());
    let _server = world.serve_with(copy.url());
    world.until_delivered(&copy.client().await, 3).await;
    let requests = receiver.requests();
    assert_eq!(pushes_to(&requests[3..], "/"), pushes_to(&requests[2..3], "/"));
}

#[tokio::test]
async fn an_empty_database_is_refused_until_the_operator_starts_over() {
    let world = World::new().await;
    world.run(&["repo", "create", "app"]);
    let empty = postgres::empty_database().await;
    let refusal = |arguments: &[&str]| {
        let output = world.command(empty.url(), arguments).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.code() == Some(1) && message.contains("storage accept-database"), "{message}");
    };
    refusal(&["serve", "--listen", "127.0.0.1:0"]);
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = current_schema()";
    let count: i64 = empty.client().await.query_one(tables, &[]).await.unwrap().get(0);
    assert_eq!(count, 0, "a dump can still be restored into it");
    assert!(world.command(empty.url(), &["migrate"]).output().unwrap().status.success());
    refusal(&["serve", "--listen", "127.0.0.1:0"]);
    refusal(&["repo", "create", "other"]);

    let accepted = world.command(empty.url(), &["storage", "accept-database"]).output().unwrap();
    assert!(accepted.status.success(), "{}", String::from_utf8_lossy(&accepted.stderr));
    let _server = world.serve_with(empty.url());
    assert!(world.data().join("repositories/app.git").is_dir());
}

#[tokio::test]
async fn a_paused_restore_sends_nothing_until_it_is_resumed() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    let imported = world.git.init_bare("site.git").await;
    world.run(&["repo", "import", imported.path().to_str().unwrap(), "--name", "site"]);
    world.endpoint("ci", "site", &receiver.url("/ci"), &[]);
    world
        .sql
        .batch_execute("SELECT outbox_enqueue('Happened', repository_id::text, '{}'::bytea) FROM repositories")
        .await
        .unwrap();
    let backup = world.backup("monday");
    let work = world.git.init("work").await;
    work.commit("file", "first").await;
    work.ok(["push", "--quiet", imported.path().to_str().unwrap(), "HEAD:refs/heads/main"]).await;
    let mark = directory::read_high_water(imported.path());

    let database = postgres::empty_database().await;
    let data = world.data().join("copy");
    let run = |arguments: &[&str]| {
        let output =
            world.command(database.url(), arguments).args(["--data", data.to_str().unwrap()]).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(run(&["restore", backup.to_str().unwrap(), "--paused"]).0);
    let config = world.data().join("surehook.toml");
    std::fs::write(
        &config,
        format!("[alerts]\nheartbeat_every_s = 1\nheartbeat_url = '{}'", receiver.url("/heartbeat")),
    )
    .unwrap();
    let config = format!("--config={}", config.display());
    let serve = ["serve", "--listen", "127.0.0.1:0", "--data", data.to_str().unwrap(), &config];
    let mut server = world.start_with(database.url(), &serve);
    let _worker = world.start_with(database.url(), &["worker", "--listen", "127.0.0.1:0", &config]);
    let sql = database.client().await;
    // A heartbeat would follow these self-checks.
    let passed = "SELECT FROM self_checks WHERE steps <> '' AND failure IS NULL";
    eventually(DEADLINE, async || (sql.query(passed, &[]).await.unwrap().len() == 2).then_some(())).await;
    assert_eq!(server.get("/readyz").await.0, 200);
    let (is_detached, message) = run(&["repo", "detach", "site"]);
    assert!(!is_detached && message.contains("restore --resume"), "{message}");
    // A server that is not paused scans when it starts, and has registered its workers by the time it stops.
    server.signal("TERM");
    server.ended().await;
    let _server = world.start_with(database.url(), &serve);
    let workers: i64 = sql.query_one("SELECT count(*) FROM outbox_workers", &[]).await.unwrap().get(0);
    assert_eq!((workers, receiver.requests().len(), recorded(&sql).await.len()), (0, 0, 0));
    assert_eq!(directory::read_high_water(imported.path()), mark);

    assert!(run(&["restore", "--resume"]).0);
    assert_eq!(world.until_delivered(&sql, 1).await.len(), 1);
    let has_arrived = |path: &str| receiver.requests().iter().any(|request| request.path == path);
    eventually(DEADLINE, async || (has_arrived("/ci") && has_arrived("/heartbeat")).then_some(())).await;
}

#[tokio::test]
async fn restore_and_backup_reject_invalid_sources_and_existing_targets() {
    let world = World::new().await;
    let half = world.data().join("half");
    std::fs::create_dir(&half).unwrap();
    let fails = |arguments: &[&str], expected: &str| {
        let output = world.command(&world.database_url, arguments).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.code() == Some(1) && message.contains(expected), "{arguments:?}: {message}");
    };
    let half = half.to_str().unwrap();
    fails(&["restore", half], "is not a backup");
    fails(&["backup", half], "already exists");
    let whole = world.backup("whole");
    let elsewhere = world.data().join("elsewhere");
    fails(&["restore", whole.to_str().unwrap(), "--data", elsewhere.to_str().unwrap()], "The database is not empty");
    assert!(!elsewhere.join("repositories").exists());
}

#[tokio::test]
async fn backup_fails_without_the_hosted_repositories() {
    let world = World::new().await;
    world.run(&["repo", "create", "app"]);
    let (directory, elsewhere) = (world.data().join("backup"), world.data().join("elsewhere"));
    let arguments = ["backup", directory.to_str().unwrap(), "--data", elsewhere.to_str().unwrap()];
    let output = world.command(&world.database_url, &arguments).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && message.contains("--data"), "{message}");
    assert!(!directory.join("backup.json").exists());
}
