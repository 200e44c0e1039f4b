//! surehook's own PostgreSQL, with the real programs: started, shared, handed on, killed, found again.

use std::{
    io::{BufRead as _, BufReader},
    os::unix::{
        fs::{MetadataExt as _, PermissionsExt as _, chown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
};

use rustix::process::{Pid, Signal, geteuid, kill_process};
use surehook_store::postgres::{self, EmbeddedError, Role};
use surehook_testkit::DEADLINE;
use surehook_testkit::{
    eventually,
    postgres::{connect, try_connect},
};

const NOBODY: u32 = 65534;

/// A directory that PostgreSQL's account can traverse, and a path in it that does not exist yet.
fn temporary_path(name: &str) -> (tempfile::TempDir, PathBuf) {
    let directory = surehook_testkit::memory_directory();
    std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o711)).unwrap();
    let data = directory.path().join(name);
    (directory, data)
}

fn postmaster(data: &Path) -> Pid {
    let text = std::fs::read_to_string(data.join("postgres/postmaster.pid")).unwrap();
    Pid::from_raw(text.lines().next().unwrap().parse().unwrap()).unwrap()
}

async fn query_text(url: &str, query: &str) -> String {
    connect(url).await.query_one(query, &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn an_upgrade_keeps_the_rows_in_errors_out_of_an_older_database_s_log() {
    let (_directory, data) = temporary_path("data");
    let server = postgres::open(&data, Role::Surehook).await.unwrap();
    let connection = connect(server.url()).await;
    connection.batch_execute("ALTER DATABASE surehook RESET log_error_verbosity").await.unwrap();

    connection.batch_execute(include_str!("../migrations/m0361_terse_embedded_log.sql")).await.unwrap();
    let invalid = "CREATE TABLE keys (secret text CHECK (false)); INSERT INTO keys VALUES (reverse('terc3s'))";
    connect(server.url()).await.batch_execute(invalid).await.unwrap_err();
    drop(connection);
    server.stop().await.unwrap();

    let log = std::fs::read_to_string(data.join("postgres.log")).unwrap();
    assert!(log.contains("violates check constraint") && !log.contains("s3cret"), "{log}");
}

#[tokio::test]
async fn shared_server_stops_when_its_last_user_exits() {
    let (_directory, data) = temporary_path(&format!("it's a \"data\" folder/{}", "long ".repeat(30).trim()));
    let (serve, receive) = tokio::join!(postgres::open(&data, Role::Surehook), postgres::open(&data, Role::Receive));
    let (serve, receive) = (serve.unwrap(), receive.unwrap());
    assert_eq!(query_text(serve.url(), "SELECT current_database()::text").await, "surehook");
    assert_eq!(query_text(serve.url(), "SHOW server_encoding").await, "UTF8");
    assert_eq!(query_text(serve.url(), "SELECT datcollate FROM pg_database WHERE datname = 'surehook'").await, "C");
    assert_eq!(query_text(serve.url(), "SHOW listen_addresses").await, "");
    assert_eq!(query_text(serve.url(), "SHOW fsync").await, "on");
    assert_eq!(query_text(serve.url(), "SHOW dynamic_shared_memory_type").await, "mmap");
    let mode = if geteuid().is_root() { 0o710 } else { 0o700 };
    assert_eq!(std::fs::metadata(&data).unwrap().mode() & 0o777, mode);

    let connection = connect(receive.url()).await;
    connection.batch_execute("CREATE TABLE kept (n bigint); INSERT INTO kept VALUES (7)").await.unwrap();
    let third = postgres::open(&data, Role::Receive).await.unwrap();
    third.stop().await.unwrap();
    serve.stop().await.unwrap();
    serve.stop().await.unwrap();
    assert_eq!(connection.query_one("SELECT n FROM kept", &[]).await.unwrap().get::<_, i64>(0), 7, "no session broke");
    // The remaining user now supervises the server, whichever did before.
    kill_process(postmaster(&data), Signal::KILL).unwrap();
    eventually(DEADLINE, async || try_connect(receive.url()).await.ok()).await;

    receive.stop().await.unwrap();
    assert!(try_connect(receive.url()).await.is_err());
    assert!(!data.join("postgres/postmaster.pid").exists());
    assert!(!data.join("postgres.socket").exists());

    let again = postgres::open(&data, Role::Receive).await.unwrap();
    assert_eq!(query_text(again.url(), "SELECT n::text FROM kept").await, "7");
    drop(again);
    eventually(DEADLINE, async || (!data.join("postgres/postmaster.pid").exists()).then_some(())).await;
    postgres::open(&data, Role::Receive).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn the_socket_is_in_the_data_directory_if_its_path_allows() {
    let (_directory, mut data) = temporary_path("new");
    postgres::open(&data, Role::Surehook).await.unwrap().stop().await.unwrap();
    data = data.canonicalize().unwrap();
    let longest = 107 - "/surehook-123456/.s.PGSQL.5432".len() - (data.as_os_str().len() - "new".len());
    for (name, is_inside) in [("d".repeat(longest), true), ("d".repeat(longest + 1), false), ("a,b".into(), false)] {
        std::fs::rename(&data, data.with_file_name(&name)).unwrap();
        data.set_file_name(&name);
        let server = postgres::open(&data, Role::Surehook).await.unwrap();
        let socket = PathBuf::from(query_text(server.url(), "SHOW unix_socket_directories").await);
        server.stop().await.unwrap();
        assert_eq!((socket.starts_with(&data), socket.exists()), (is_inside, false), "{name}");
    }
}

#[tokio::test]
async fn a_copied_data_directory_leaves_the_original_socket_alone() {
    let (_copy_directory, copy) = temporary_path("copy");
    postgres::open(&copy, Role::Surehook).await.unwrap().stop().await.unwrap();
    for name in ["socket-inside", "socket outside"] {
        let (_directory, data) = temporary_path(name);
        let original = postgres::open(&data, Role::Surehook).await.unwrap();
        std::fs::copy(data.join("postgres.socket"), copy.join("postgres.socket")).unwrap();
        let (first, second) = tokio::join!(postgres::open(&copy, Role::Surehook), postgres::open(&copy, Role::Receive));
        for handle in [first.unwrap(), second.unwrap()] {
            assert!(query_text(handle.url(), "SHOW data_directory").await.ends_with("/copy/postgres"), "{name}");
            handle.stop().await.unwrap();
        }
        assert!(query_text(original.url(), "SHOW data_directory").await.ends_with(&format!("/{name}/postgres")));
        original.stop().await.unwrap();
    }
}

#[tokio::test]
async fn killed_postmaster_restarts_at_the_same_url() {
    let (_directory, data) = temporary_path("data");
    let embedded = postgres::open(&data, Role::Surehook).await.unwrap();
    let busy = connect(embedded.url()).await;
    let long = busy.query_one("SELECT 1 FROM pg_sleep(600)", &[]);
    for _ in 0..2 {
        kill_process(postmaster(&data), Signal::KILL).unwrap();
        eventually(DEADLINE, async || try_connect(embedded.url()).await.ok()).await;
    }
    assert!(long.await.is_err());
    embedded.stop().await.unwrap();
}

#[tokio::test]
async fn concurrent_short_commands_all_succeed() {
    let (_directory, data) = temporary_path("data");
    let commands = (0..6).map(|_| {
        let data = data.clone();
        tokio::spawn(async move {
            for _ in 0..2 {
                let embedded = postgres::open(&data, Role::Surehook).await.unwrap();
                let connection = connect(embedded.url()).await;
                for _ in 0..5 {
                    assert_eq!(connection.query_one("SELECT 1", &[]).await.unwrap().get::<_, i32>(0), 1);
                }
                connection.close().await;
                embedded.stop().await.unwrap();
            }
        })
    });
    for command in commands.collect::<Vec<_>>() {
        command.await.unwrap();
    }
    assert!(!data.join("postgres/postmaster.pid").exists(), "the last one out has ended the server");
}

#[tokio::test]
async fn after_a_kill_of_the_supervisor_its_server_is_adopted() {
    let (_directory, data) = temporary_path("data");
    let query = "SELECT pg_postmaster_start_time()::text";

    // By the next one who comes.
    let mut other = OtherProcess::start(&data, None);
    let url = other.url.clone().unwrap();
    let started = query_text(&url, query).await;
    other.kill();
    let next = postgres::open(&data, Role::Surehook).await.unwrap();
    assert_eq!(next.url(), url);
    assert_eq!(query_text(next.url(), query).await, started);
    next.stop().await.unwrap();
    assert!(try_connect(&url).await.is_err(), "an adopted server is ended like one's own");

    // By one who had joined.
    let mut other = OtherProcess::start(&data, None);
    let joined = postgres::open(&data, Role::Surehook).await.unwrap();
    other.kill();
    kill_process(postmaster(&data), Signal::KILL).unwrap();
    eventually(DEADLINE, async || try_connect(joined.url()).await.ok()).await;
    joined.stop().await.unwrap();
}

#[tokio::test]
async fn start_succeeds_despite_orphaned_backends_and_a_stale_pid_file() {
    let (_directory, data) = temporary_path("data");
    let mut other = OtherProcess::start(&data, None);
    let connection = connect(other.url.as_ref().unwrap()).await;
    let backend: i32 = connection.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    // A stopped process does not notice that its postmaster is gone, and keeps the shared memory.
    kill_process(Pid::from_raw(backend).unwrap(), Signal::STOP).unwrap();
    other.kill();
    kill_process(postmaster(&data), Signal::KILL).unwrap();
    let next = postgres::open(&data, Role::Surehook).await.unwrap();
    next.stop().await.unwrap();

    // After a power cut the process id may belong to anything of the same user.
    let owner = std::fs::metadata(data.join("postgres")).unwrap();
    let mut foreign = Command::new("cat").uid(owner.uid()).gid(owner.gid()).stdin(Stdio::piped()).spawn().unwrap();
    let pid_file = data.join("postgres/postmaster.pid");
    std::fs::write(&pid_file, format!("{}\n/nowhere\n", foreign.id())).unwrap();
    chown(&pid_file, Some(owner.uid()), Some(owner.gid())).unwrap();
    let next = postgres::open(&data, Role::Surehook).await.unwrap();
    assert!(foreign.try_wait().unwrap().is_none(), "a foreign process is left alone");
    next.stop().await.unwrap();
    foreign.kill().unwrap();
    foreign.wait().unwrap();
}

#[tokio::test]
async fn startup_errors_include_advice() {
    let (directory, data) = temporary_path("closed/data");
    std::fs::create_dir_all(&data).unwrap();
    let cluster = data.join("postgres");
    std::fs::create_dir(&cluster).unwrap();
    let account = if geteuid().is_root() { NOBODY } else { geteuid().as_raw() };
    chown(&cluster, Some(account), None).unwrap();
    std::fs::write(cluster.join("PG_VERSION"), "9.6\n").unwrap();
    let error = postgres::open(&data, Role::Surehook).await.unwrap_err();
    assert!(matches!(error, EmbeddedError::NoCluster { .. }), "{error}");
    std::fs::write(cluster.join("PG_VERSION"), "99\n").unwrap();
    let error = postgres::open(&data, Role::Surehook).await.unwrap_err();
    assert!(error.to_string().contains("apt-get install postgresql-99"), "{error}");
    if !surehook_testkit::prerequisite::root() {
        return;
    }
    let closed = directory.path().join("closed");
    std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o700)).unwrap();
    let error = postgres::open(&data, Role::Surehook).await.unwrap_err();
    let hint = format!("chmod o+x {}", closed.canonicalize().unwrap().display());
    assert!(error.to_string().contains(&hint), "{error}");
    // An unprivileged user cannot open root's data directory, and the error says why.
    std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o711)).unwrap();
    let refused = OtherProcess::start(&data, Some(2000));
    assert!(refused.message.contains("belongs to another user"), "{}", refused.message);
}

#[tokio::test]
async fn unprivileged_user_keeps_ownership_of_the_data_directory() {
    if !surehook_testkit::prerequisite::root() {
        return;
    }
    let (directory, _) = temporary_path("");
    let home = directory.path().join("home");
    std::fs::create_dir(&home).unwrap();
    std::fs::set_permissions(&home, std::fs::Permissions::from_mode(0o700)).unwrap();
    chown(&home, Some(NOBODY), Some(NOBODY)).unwrap();
    let data = home.join("data");
    let mut user = OtherProcess::start(&data, Some(NOBODY));
    assert_eq!(std::fs::metadata(&data).unwrap().mode() & 0o777, 0o700);
    assert_eq!(std::fs::metadata(data.join("postgres")).unwrap().uid(), NOBODY);
    // Root can join, and files that it creates belong to the user.
    let root = postgres::open(&data, Role::Receive).await.unwrap();
    assert_eq!(root.url().replace("surehook_receive", "surehook"), user.url.clone().unwrap());
    user.end();
    eventually(DEADLINE, async || try_connect(root.url()).await.ok()).await;
    root.stop().await.unwrap();
    let root = postgres::open(&data, Role::Receive).await.unwrap();
    root.stop().await.unwrap();
    for entry in std::fs::read_dir(&data).unwrap() {
        assert_eq!(entry.unwrap().metadata().unwrap().uid(), NOBODY);
    }
    let mut user = OtherProcess::start(&data, Some(NOBODY));
    assert!(user.url.is_some(), "{}", user.message);
    user.end();
}

/// Another surehook process: this test program again, in the test below.
struct OtherProcess {
    child: Child,
    url: Option<String>,
    message: String,
    _output: BufReader<ChildStdout>,
    _program: tempfile::TempDir,
}

impl OtherProcess {
    /// Starts the process and waits until it has opened `data` or failed.
    fn start(data: &Path, user: Option<u32>) -> Self {
        // Other users may be unable to reach the original. `cp` makes the copy, because a child of this process could
        // inherit a descriptor that is open for writing, and then the copy could not be executed.
        let (directory, program) = temporary_path("program");
        let copied = Command::new("cp").arg(std::env::current_exe().unwrap()).arg(&program).status().unwrap();
        assert!(copied.success());
        let mut command = Command::new(&program);
        command
            .args(["--ignored", "--exact", "embedded::another_process", "--nocapture"])
            .env("SUREHOOK_TEST_DATA", data);
        command.current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped());
        if let Some(user) = user {
            command.uid(user).gid(user);
        }
        let mut child = command.spawn().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        let mut message = String::new();
        while !message.contains("END OF OPEN") && output.read_line(&mut message).unwrap() > 0 {}
        let opened = message.split_once("URL ").and_then(|(_, rest)| rest.split_once(" END OF OPEN"));
        let url = opened.map(|(url, _)| url.to_owned());
        Self { child, url, message, _output: output, _program: directory }
    }

    fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Lets it stop properly.
    fn end(&mut self) {
        drop(self.child.stdin.take());
        self.child.wait().unwrap();
    }
}

impl Drop for OtherProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test]
#[ignore = "the other process of the tests above"]
async fn another_process() {
    let Some(data) = std::env::var_os("SUREHOOK_TEST_DATA") else { return };
    match postgres::open(Path::new(&data), Role::Surehook).await {
        Err(error) => println!("{error} END OF OPEN"),
        Ok(embedded) => {
            println!("URL {} END OF OPEN", embedded.url());
            let until_stdin_closes = || std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            tokio::task::spawn_blocking(until_stdin_closes).await.unwrap().unwrap();
            embedded.stop().await.unwrap();
        }
    }
}
