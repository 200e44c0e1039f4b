//! A temporary PostgreSQL cluster on a Unix socket, removed when the test process exits. Root runs it as an
//! unprivileged user, because PostgreSQL refuses to run as root.
#![expect(clippy::disallowed_methods, reason = "it starts PostgreSQL's programs")]

use std::{
    fs::{File, OpenOptions},
    io::{BufRead as _, BufReader},
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::LazyLock,
    time::Duration,
};

use parking_lot::Mutex;

use super::{connect, try_connect};
use crate::memory::memory_or_temp_directory;
use crate::{DEADLINE, eventually, try_eventually, wait::simulate_delay};

/// The delay between backends that resume after a pause.
const BETWEEN_BACKENDS: Duration = Duration::from_millis(100);

/// Creates the data directory as `$3` says, from the source `$4`, reports the result, and removes everything once the
/// test process closes its input. initdb always runs to completion: interrupting it leaks shared memory.
const GUARDIAN: &str = r#"
    trap '' INT TERM HUP PIPE
    case "$3" in
        initdb) "$1/initdb" --no-sync --encoding=UTF8 --locale=C --auth=trust --username=postgres data ;;
        copy) cp -Rp "$4" data ;;
        replica) "$1/pg_basebackup" --no-sync --pgdata=data --checkpoint=fast --write-recovery-conf --dbname="$4" ;;
    esac >initdb.log 2>&1
    echo $?
    exec >/dev/null 2>&1
    cat
    "$1/pg_ctl" stop -D "$2/data" -m immediate -t 30
    rm -rf "$2" || { sleep 1; rm -rf "$2"; }
"#;

/// A cluster that is never started. Copying it takes a seventh of the CPU time of initdb. The copies share its system
/// identifier.
static PRISTINE: LazyLock<Cluster> = LazyLock::new(|| Cluster::create(Settings::default(), Origin::Initdb));

/// The source of a new data directory.
enum Origin {
    Initdb,
    /// A copy of this data directory.
    Copy(PathBuf),
    /// A base backup from this connection string.
    Replica(String),
}

/// The settings of a [`Cluster`].
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Store the data on disk with fsync. Off by default, for speed.
    pub durable: bool,
    /// The parent directory, instead of an automatic choice.
    pub parent_directory: Option<PathBuf>,
    /// More settings, as `name=value`.
    pub more: Vec<String>,
}

/// A running cluster. It is stopped and removed when dropped, or when the test process exits for any reason.
#[derive(Debug)]
pub struct Cluster {
    binaries: PathBuf,
    directory: PathBuf,
    settings: Settings,
    account: Option<Account>,
    server: Mutex<Option<Child>>,
    guardian: Child,
}

/// The account under which root runs the server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Account {
    pub(super) user: u32,
    pub(super) group: u32,
}

impl Cluster {
    /// Creates a cluster and waits until it accepts connections.
    pub async fn start(settings: Settings) -> Self {
        let cluster = tokio::task::spawn_blocking(move || Self::create(settings, Origin::Copy(PRISTINE.data())))
            .await
            .expect("the cluster is made");
        cluster.resume().await;
        cluster
    }

    /// Starts a copy of this cluster, which must be stopped.
    pub(super) async fn start_copy(&self) -> Self {
        let settings = self.settings.clone();
        let origin = Origin::Copy(self.data());
        let copied = tokio::task::spawn_blocking(move || Self::create(settings, origin)).await;
        let copy = copied.expect("the cluster is copied");
        copy.resume().await;
        copy
    }

    fn create(settings: Settings, origin: Origin) -> Self {
        let binaries = find_binaries();
        let account = unprivileged();
        let directory = tempfile::Builder::new()
            .prefix("shpg-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir_in(match &settings.parent_directory {
                Some(parent_directory) => parent_directory.clone(),
                None if settings.durable => PathBuf::from(ON_DISK),
                None => memory_or_temp_directory(),
            })
            .expect("a temporary folder for PostgreSQL")
            .keep();
        if let Some(Account { user, group }) = account {
            std::os::unix::fs::chown(&directory, Some(user), Some(group)).expect("the folder is given away");
        }
        let mut guardian = command(Path::new("/bin/sh"), &directory, account);
        guardian.args(["-c", GUARDIAN, "guardian"]).args([&binaries, &directory]);
        match origin {
            Origin::Initdb => guardian.arg("initdb"),
            Origin::Copy(data) => guardian.arg("copy").arg(data),
            Origin::Replica(primary) => guardian.arg("replica").arg(primary),
        };
        // A group of its own, so that Ctrl-C does not reach it before its work is done.
        guardian.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut guardian = guardian.spawn().expect("the guardian starts");
        let mut made = String::new();
        let answers = guardian.stdout.take().expect("the guardian's output");
        BufReader::new(answers).read_line(&mut made).expect("the guardian answers");
        if made.trim() != "0" {
            panic!(
                "cannot create the cluster: {}",
                std::fs::read_to_string(directory.join("initdb.log")).unwrap_or_default()
            );
        }
        Self { binaries, directory, settings, account, server: Mutex::new(None), guardian }
    }

    /// Starts a replica and waits until it is synchronous.
    pub async fn replica(&self) -> Self {
        let origin = format!("host={} user=postgres application_name=replica", self.directory.display());
        let settings = self.settings.clone();
        let copied = tokio::task::spawn_blocking(move || Self::create(settings, Origin::Replica(origin))).await;
        let replica = copied.expect("the cluster is copied");
        replica.resume().await;
        let admin = connect(&self.url("postgres")).await;
        for statement in ["ALTER SYSTEM SET synchronous_standby_names = 'replica'", "SELECT pg_reload_conf()"] {
            admin.batch_execute(statement).await.expect("commits wait for the replica");
        }
        eventually(DEADLINE, async || {
            let follows = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
            let replicas: i64 = admin.query_one(follows, &[]).await.expect("who follows").get(0);
            (replicas == 1).then_some(())
        })
        .await;
        admin.close().await;
        replica
    }

    /// Promotes this replica to a primary.
    pub async fn promote(&self) {
        let admin = connect(&self.url("postgres")).await;
        let promoted = admin.query_one("SELECT pg_promote()", &[]).await.expect("the replica is promoted");
        assert!(promoted.get::<_, bool>(0), "the replica was not promoted in time; its log:\n{}", self.log());
        admin.close().await;
    }

    /// Returns a superuser connection string for `database`.
    pub fn url(&self, database: &str) -> String {
        let port = self.settings.more.iter().find(|setting| setting.starts_with("port="));
        let port = port.map_or_else(String::new, |setting| format!(" {setting}"));
        format!("host={}{port} user=postgres dbname={database}", self.directory.display())
    }

    /// The directory of its socket.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The directory of the cluster's data.
    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// Returns the server's log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }

    /// The postmaster's process id, if it was started and not stopped.
    pub fn pid(&self) -> Option<u32> {
        self.server.lock().as_ref().map(Child::id)
    }

    /// Starts the server after [`Cluster::stop`] or [`Cluster::kill`], and waits until it accepts connections.
    pub async fn resume(&self) {
        let ready = try_eventually(DEADLINE, async || {
            // After a kill the last processes of the old server may still have to go: it then refuses to start at first.
            {
                let mut server = self.server.lock();
                let ended = match server.as_mut() {
                    None => true,
                    Some(child) => child.try_wait().expect("the server can be waited for").is_some(),
                };
                if ended {
                    *server = Some(self.spawn());
                }
            }
            try_connect(&self.url("postgres")).await.ok()
        })
        .await;
        match ready {
            Some(client) => client.close().await,
            None => panic!("PostgreSQL did not start; its log:\n{}", self.log()),
        }
    }

    /// Performs a fast shutdown, if the server is running.
    pub async fn stop(&self) {
        self.end(rustix::process::Signal::INT).await;
    }

    /// Sends SIGKILL to the postmaster, if it is running.
    pub async fn kill(&self) {
        self.end(rustix::process::Signal::KILL).await;
    }

    /// [`Cluster::stop`], then [`Cluster::resume`].
    pub async fn restart(&self) {
        self.stop().await;
        self.resume().await;
    }

    /// Suspends the server and its backends until [`Cluster::unpause`]. Connections stay open.
    pub fn pause(&self) {
        let postmaster = self.pid().expect("the server runs");
        // The postmaster first: from then on it starts no other process.
        self.signal_one(postmaster, rustix::process::Signal::STOP);
        self.children().into_iter().for_each(|child| self.signal_one(child, rustix::process::Signal::STOP));
    }

    /// Resumes the processes that [`Cluster::pause`] suspended, one at a time.
    pub async fn unpause(&self) {
        for process in self.children().into_iter().chain(self.pid()) {
            self.signal_one(process, rustix::process::Signal::CONT);
            simulate_delay(BETWEEN_BACKENDS).await;
        }
    }

    fn children(&self) -> Vec<u32> {
        let postmaster = self.pid().expect("the server runs");
        let children = std::fs::read_to_string(format!("/proc/{postmaster}/task/{postmaster}/children"));
        let children = children.expect("the server's processes");
        children.split_whitespace().map(|child| child.parse().expect("a process id")).collect()
    }

    fn signal_one(&self, id: u32, signal: rustix::process::Signal) {
        let id = i32::try_from(id).ok().and_then(rustix::process::Pid::from_raw).expect("a process id");
        // A session may just have ended.
        let _ = rustix::process::kill_process(id, signal);
    }

    /// Terminates every connection to `database`.
    pub async fn terminate_connections(&self, database: &str) {
        let admin = connect(&self.url("postgres")).await;
        admin
            .execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", &[&database])
            .await
            .expect("sessions are ended");
    }

    async fn end(&self, signal: rustix::process::Signal) {
        let Some(mut child) = self.server.lock().take() else { return };
        tokio::task::spawn_blocking(move || {
            if child.try_wait().expect("the server can be waited for").is_none() {
                rustix::process::kill_process(rustix::process::Pid::from_child(&child), signal).expect("a signal");
                child.wait().expect("the server ends");
            }
        })
        .await
        .expect("the server is ended");
    }

    fn spawn(&self) -> Child {
        let log = OpenOptions::new().create(true).append(true).open(self.directory.join("log")).expect("the log opens");
        let errors: File = log.try_clone().expect("the log is shared");
        let mut server = command(&self.binaries.join("postgres"), &self.directory, self.account);
        server.args(["-D", "data", "-k"]).arg(&self.directory);
        // Shared memory in the cluster's own directory is removed with it; segments elsewhere would outlive a kill.
        server.args(["-c", "dynamic_shared_memory_type=mmap"]);
        server.args(["-c", "listen_addresses=", "-c", "max_connections=300", "-c", "log_min_messages=fatal"]);
        if !self.settings.durable {
            server.args(["-c", "fsync=off", "-c", "full_page_writes=off"]);
            // Tests restart clusters hundreds of times, and each start initializes all shared memory.
            server.args(["-c", "shared_buffers=16MB", "-c", "max_connections=120"]);
        }
        // The queries of tests have high estimated costs, so compiling them takes far longer than running them.
        // Otherwise each of the many short connections loads the library itself.
        server.args(["-c", "jit=off", "-c", "shared_preload_libraries=plpgsql"]);
        for setting in &self.settings.more {
            server.args(["-c", setting]);
        }
        server.process_group(0).stdin(Stdio::null()).stdout(log).stderr(errors);
        server.spawn().expect("postgres starts")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        drop(self.guardian.stdin.take());
        if let Some(mut server) = self.server.lock().take() {
            // A test can fail while the server is frozen.
            self.signal_one(server.id(), rustix::process::Signal::CONT);
            let _ = server.wait();
        }
        let _ = self.guardian.wait();
    }
}

pub(super) fn command(program: &Path, directory: &Path, account: Option<Account>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin").env("LC_ALL", "C").current_dir(directory);
    if let Some(Account { user, group }) = account {
        // The standard library also drops root's further groups.
        command.uid(user).gid(group);
    }
    command
}

/// The account that runs PostgreSQL if we are root: `postgres` if the machine has it, else `nobody`.
pub(super) fn unprivileged() -> Option<Account> {
    if !rustix::process::geteuid().is_root() {
        return None;
    }
    let accounts = std::fs::read_to_string("/etc/passwd").expect("/etc/passwd");
    let find = |name: &str| {
        accounts.lines().find_map(|line| match line.split(':').collect::<Vec<_>>()[..] {
            [found, _, user, group, ..] if found == name => {
                Some(Account { user: user.parse().ok()?, group: group.parse().ok()? })
            }
            _ => None,
        })
    };
    Some(find("postgres").or_else(|| find("nobody")).expect("an account to run PostgreSQL with: postgres or nobody"))
}

/// The variable that selects a directory of PostgreSQL programs.
const OTHER_BINARIES: &str = "TEST_POSTGRES_BIN";

/// Finds the selected PostgreSQL, or else the newest installed one of version 15 or later.
pub(super) fn find_binaries() -> PathBuf {
    if let Some(directory) = std::env::var_os(OTHER_BINARIES) {
        return directory.into();
    }
    let packaged = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().filter_map(|entry| {
        let version: u32 = entry.file_name().to_str()?.parse().ok()?;
        (version >= 15 && entry.path().join("bin/initdb").exists()).then(|| (version, entry.path().join("bin")))
    });
    if let Some((_, directory)) = packaged.max() {
        return directory;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path)
        .find(|directory| directory.join("initdb").exists() && directory.join("postgres").exists())
        .expect("PostgreSQL 15 or later is needed for the tests: install the package postgresql")
}

/// A directory on a real disk, where fsync has an effect.
const ON_DISK: &str = "/var/tmp";
