//! A server of its own for each test: database, data directory, processes that end with the test.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use surehook_runtime::Database;
use surehook_testkit::git::{Checkout, Sandbox};
use surehook_testkit::postgres::{Client, TestDatabase};
pub(crate) use surehook_testkit::{DEADLINE, script};
use surehook_testkit::{eventually, try_eventually};

/// A loop interval that outlasts any test.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);

const PUSH_EVENTS: &str = "outbox_events WHERE event_type = 'RepositoryPushed'";
pub(crate) const SECRET: &str = "s3cret";
/// Counts the program's connections to the test's database.
const PROGRAM_CONNECTIONS: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'surehook'";

/// Notifications wake the worker, so it rarely depends on a poll. Ten polls a second were a third of an idle server's
/// CPU time.
const SERVE_CONFIG: &str =
    "[shutdown]\ngrace_s = 2\n[scan]\nevery_s = 1\n[maintenance]\nevery_s = 1\n[worker]\npoll_ms = 500\n";

/// The binary under test. `TEST_SUREHOOK` names another one, to check that a regression test fails on a release.
pub(crate) fn program() -> &'static str {
    static OTHER: std::sync::LazyLock<Option<String>> =
        std::sync::LazyLock::new(|| std::env::var("TEST_SUREHOOK").ok());
    OTHER.as_deref().unwrap_or(env!("CARGO_BIN_EXE_surehook"))
}

/// Runs the binary under test without this machine's configuration file.
pub(crate) fn isolated_command() -> Command {
    let mut command = Command::new(program());
    command.env("SUREHOOK_CONFIG", "/dev/null").env("TEST_TIMINGS", surehook_testkit::TIMINGS);
    command
}

/// A new database with the current schema.
pub(crate) async fn migrated_database() -> TestDatabase {
    surehook_testkit::postgres::database("surehook", async |url| {
        if program() != env!("CARGO_BIN_EXE_surehook") {
            // A release refuses a database with newer migrations.
            assert!(isolated_command().args(["migrate", "--database-url", url]).status().unwrap().success());
            return;
        }
        let database = Database::connect(url, "test", 2).unwrap();
        surehook_store::prepare(&database).await.unwrap();
        database.close().await;
        surehook_testkit::postgres::shorten_partitions(url).await;
    })
    .await
}

pub(crate) struct World {
    /// Where the program's database is: `database`, unless a test has a cluster of its own.
    pub(crate) database_url: String,
    pub(crate) database: TestDatabase,
    pub(crate) sql: Client,
    pub(crate) git: Sandbox,
    /// Environment variables for every command.
    pub(crate) environment: Vec<(&'static str, PathBuf)>,
    data: tempfile::TempDir,
}

/// A running program, ended with SIGKILL when dropped.
pub(crate) struct Running {
    child: Child,
    pub(crate) address: String,
}

impl World {
    pub(crate) async fn new() -> Self {
        let database = migrated_database().await;
        let sql = database.client().await;
        Self {
            database_url: database.url().to_owned(),
            database,
            sql,
            git: Sandbox::new(),
            environment: Vec::new(),
            data: surehook_testkit::memory_directory(),
        }
    }

    pub(crate) fn data(&self) -> &Path {
        self.data.path()
    }

    /// Enables crash points in the commands started from now on, and returns their directory.
    pub(crate) fn enable_crash_points(&mut self) -> PathBuf {
        let points = self.data().join("points");
        std::fs::create_dir(&points).unwrap();
        self.environment.push(("CRASH_POINTS", points.clone()));
        points
    }

    /// Changes a field of the product's `Timings` in the commands started from now on.
    pub(crate) fn set_timing(&mut self, name: &str, value: Duration) {
        let current = self.environment.iter().rfind(|(variable, _)| *variable == "TEST_TIMINGS");
        let earlier = current.map_or(surehook_testkit::TIMINGS, |(_, changes)| changes.to_str().unwrap());
        let changes = format!("{earlier} {name}={}", value.as_millis());
        self.environment.push(("TEST_TIMINGS", changes.into()));
    }

    /// The standard error of every long-running command so far.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.data().join("log")).unwrap_or_default()
    }

    /// The last lines of [`Self::log`], for a failure message.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }

    pub(crate) fn command(&self, url: &str, arguments: &[&str]) -> Command {
        let mut command = isolated_command();
        for name in ["SUREHOOK_SECRET", "SUREHOOK_LOG", "RUST_BACKTRACE"] {
            command.env_remove(name);
        }
        command
            .env("SUREHOOK_DATA", self.data())
            .env("SUREHOOK_DATABASE_URL", url)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .args(arguments)
            .stdin(Stdio::null());
        command
    }

    /// Runs a command to its end, inside the test if that is possible. It must succeed.
    pub(crate) fn run(&self, arguments: &[&str]) -> String {
        if let Some(output) = self.run_in_process(arguments) {
            return output;
        }
        let output = self.command(&self.database_url, arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.run(&[arguments, &["--json"]].concat())).unwrap()
    }

    /// Starts a long-running command and reads the address that it prints first.
    pub(crate) fn start_with(&self, url: &str, arguments: &[&str]) -> Running {
        self.start_in(url, arguments, &[])
    }

    /// The same with something added to its environment.
    pub(crate) fn start_in(&self, url: &str, arguments: &[&str], environment: &[(&str, &str)]) -> Running {
        let log = std::fs::File::options().create(true).append(true).open(self.data().join("log")).unwrap();
        self.start_to(log.into(), url, arguments, environment)
    }

    /// The same with its log somewhere else.
    pub(crate) fn start_to(&self, log: Stdio, url: &str, arguments: &[&str], environment: &[(&str, &str)]) -> Running {
        let mut command = self.command(url, arguments);
        self.start_command(command.envs(environment.iter().copied()).stderr(log))
    }

    /// Starts a prepared command and reads the address that it prints first.
    pub(crate) fn start_command(&self, command: &mut Command) -> Running {
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let address = line.trim().rsplit("http://").next().unwrap_or_default().to_owned();
        let running = Running { child, address };
        assert!(!line.is_empty(), "{:?} ended:\n{}", command.get_args(), self.log());
        running
    }

    /// `serve` with a short grace time and frequent scans.
    pub(crate) fn serve(&self) -> Running {
        self.serve_with(&self.database_url)
    }

    /// Like [`Self::serve`], for a test that waits for alerts. Frequent health checks are expensive.
    pub(crate) fn serve_alerting(&self) -> Running {
        self.serve_configured(&self.database_url, &format!("{SERVE_CONFIG}[alerts]\nevery_s = 1\n"))
    }

    pub(crate) fn serve_with(&self, url: &str) -> Running {
        self.serve_configured(url, SERVE_CONFIG)
    }

    fn serve_configured(&self, url: &str, settings: &str) -> Running {
        let config = self.data().join("surehook.toml");
        std::fs::write(&config, settings).unwrap();
        self.start_with(url, &["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()])
    }

    /// `worker` with the default settings.
    pub(crate) fn worker(&self) -> Running {
        self.start_with(&self.database_url, &["worker", "--listen", "127.0.0.1:0"])
    }

    /// A repository and a URL that may push to it.
    pub(crate) fn repository(&self, server: &Running, name: &str) -> String {
        self.run(&["repo", "create", name]);
        let token = self.json(&["token", "create", "--push", name]);
        format!("http://ci:{}@{}/{name}.git", token["token"].as_str().unwrap(), server.address)
    }

    pub(crate) fn endpoint(&self, name: &str, repository: &str, url: &str, more: &[&str]) {
        let arguments =
            ["endpoint", "add", name, "--repo", repository, "--url", url, "--secret", SECRET, "--allow-private"];
        self.run(&[&arguments[..], more].concat());
    }

    /// A working copy that can push to `url` as `origin`.
    pub(crate) async fn checkout(&self, url: &str) -> Checkout<'_> {
        let checkout = self.git.init("work").await;
        checkout.ok(["remote", "add", "origin", url]).await;
        checkout
    }

    /// The status and the lowercased headers of the response to a GET with this token.
    pub(crate) fn head(&self, server: &Running, path: &str, token: Option<&str>) -> (u16, String) {
        let credentials = token.map(|token| format!("Authorization: Basic {}", STANDARD.encode(format!("x:{token}"))));
        let response =
            crate::http::request("GET", &format!("http://{}{path}", server.address), credentials.as_slice(), b"");
        (response.status, response.head.to_lowercase())
    }

    pub(crate) async fn count(&self, sql: &str) -> i64 {
        self.sql.query_one(sql, &[]).await.unwrap().get(0)
    }

    /// Waits until the program has no connection left. A backend exits shortly after its client disconnects.
    pub(crate) async fn until_disconnected(&self) {
        let left = try_eventually(DEADLINE, async || self.count(PROGRAM_CONNECTIONS).await.eq(&0).then_some(())).await;
        assert!(left.is_some(), "sessions of a program that has ended are left");
    }

    pub(crate) async fn until(&self, what: &str, sql: &str) {
        // Planning a statement over partitions costs more than running it, so all polls share one plan.
        let statement = self.sql.prepare(sql).await.unwrap();
        let count = async || self.sql.query_one(&statement, &[]).await.unwrap().get::<_, i64>(0);
        let met = try_eventually(DEADLINE, async || count().await.eq(&1).then_some(())).await;
        assert!(met.is_some(), "{what} did not come true:\n{}", self.log());
    }

    /// The number of push events. Alerts share their table, and a fault or a ref update outside a push can raise one.
    pub(crate) async fn push_events(&self) -> i64 {
        self.count(&format!("SELECT count(*) FROM {PUSH_EVENTS}")).await
    }

    pub(crate) async fn until_push_events(&self, count: i64) {
        let sql = format!("SELECT (count(*) = {count})::integer::bigint FROM {PUSH_EVENTS}");
        self.until(&format!("{count} push events"), &sql).await;
    }

    /// The number of unfinished deliveries.
    pub(crate) async fn pending(&self) -> i64 {
        self.count("SELECT coalesce(sum(last_seq - done_seq), 0)::bigint FROM outbox_lanes").await
    }

    /// Waits until nothing is pending.
    pub(crate) async fn drained(&self) {
        self.until(
            "the end of all deliveries",
            "SELECT (count(*) = 0)::integer::bigint FROM outbox_lanes WHERE ready_at IS NOT NULL",
        )
        .await;
    }
}

impl Running {
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&self, name: &str) {
        let status = Command::new("sh").args(["-c", &format!("kill -{name} {}", self.id())]).status().unwrap();
        assert!(status.success());
    }

    /// Waits until SIGSTOP has taken effect in every thread.
    pub(crate) async fn until_stopped(&self) {
        let is_running = |thread: std::fs::DirEntry| {
            std::fs::read_to_string(thread.path().join("status")).is_ok_and(|status| !status.contains("T (stopped)"))
        };
        let threads = || std::fs::read_dir(format!("/proc/{}/task", self.id())).unwrap().flatten();
        eventually(DEADLINE, async || (!threads().any(is_running)).then_some(())).await;
    }

    /// Waits for the process to exit and returns its exit code.
    pub(crate) async fn ended(&mut self) -> Option<i32> {
        let status = eventually(DEADLINE, async || self.child.try_wait().unwrap()).await;
        status.code()
    }

    /// The status and body of the response to a GET.
    pub(crate) async fn get(&self, path: &str) -> (u16, String) {
        let url = format!("http://{}{path}", self.address);
        let response = tokio::task::spawn_blocking(move || crate::http::request("GET", &url, &[], b"")).await.unwrap();
        (response.status, response.body)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The field of each payload that a receiver got.
pub(crate) fn payloads(requests: &[surehook_testkit::receiver::Request]) -> Vec<Value> {
    requests.iter().map(|request| serde_json::from_slice(&request.body).unwrap()).collect()
}

/// The processes that descend from this one.
pub(crate) fn descendants(of: u32) -> Vec<u32> {
    let mut found = vec![of];
    let mut at = 0;
    while let Some(parent) = found.get(at).copied() {
        for thread in std::fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten() {
            let children = std::fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            found.extend(children.split_whitespace().map(|child| child.parse::<u32>().unwrap()));
        }
        at += 1;
    }
    found.remove(0);
    found
}

/// Runs a future on a new runtime in the calling thread.
pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}
