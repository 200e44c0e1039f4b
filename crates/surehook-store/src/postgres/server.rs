//! Initializes the cluster, and starts, adopts and stops its postmaster. The caller holds the supervisor lock.
#![expect(clippy::disallowed_methods, reason = "runs PostgreSQL's programs")]

use std::{
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal};

use super::{
    EmbeddedError,
    binaries::Binaries,
    database::{self, Readiness, USER},
    layout::Layout,
    poll_delay,
    processes::{self, Running},
    startup::Startup,
};

/// How long a killed server's processes may delay startup.
const LEFTOVERS_WITHIN: Duration = Duration::from_secs(30);
/// Orphans get SIGQUIT for this long, then SIGKILL.
const ORPHAN_GRACE: Duration = Duration::from_secs(3);
/// Crash recovery replays the WAL since the last checkpoint, which is up to about 1 GB.
const READY_WITHIN: Duration = Duration::from_secs(300);
/// How long a fast shutdown may take before it becomes an immediate one.
const FAST_WITHIN: Duration = Duration::from_secs(30);
const IMMEDIATE_WITHIN: Duration = Duration::from_secs(10);

/// Log messages which show that startup failed only because an earlier server's processes were still exiting.
const RETRYABLE_ERRORS: [&str; 2] = ["FATAL:  lock file \"", "pre-existing shared memory block"];

/// Appended to a new cluster's `postgresql.conf`.
const CONFIGURATION: &str = "
# Added by surehook when it created this cluster. You may change these settings. The listen address and the socket
# directory are set on the command line.
max_connections = 200
log_checkpoints = off
";

/// A postmaster that runs our cluster.
#[derive(Debug)]
pub(super) struct Server {
    pid: Pid,
    /// `None` if the server was adopted.
    child: Option<Child>,
}

impl Server {
    pub(super) fn is_running(&mut self, cluster: &Path) -> bool {
        match &mut self.child {
            Some(child) => matches!(child.try_wait(), Ok(None)),
            None => processes::belongs(self.pid, cluster),
        }
    }
}

/// Initializes the cluster if needed, starts or adopts its server, and returns the socket directory. `slot` is set
/// before the server is ready, so that a caller that cancels can stop it. It is empty if the server is in another
/// container.
pub(super) async fn bring_up(layout: &Layout, slot: &mut Option<Server>) -> Result<PathBuf, EmbeddedError> {
    let cluster = layout.cluster();
    let binaries = if cluster.exists() { Binaries::of_cluster(&cluster)? } else { create(layout).await? };
    let started_at = Instant::now();
    loop {
        match processes::running(&cluster) {
            Running::SingleUser(pid) => {
                return Err(EmbeddedError::SingleUser { cluster, pid: pid.as_raw_nonzero().get() });
            }
            Running::Postmaster(pid) => {
                if slot.as_ref().is_none_or(|server| server.pid != pid) {
                    tracing::info!(pid = pid.as_raw_nonzero().get(), "adopting a running PostgreSQL server");
                    *slot = Some(Server { pid, child: None });
                }
                // A postmaster that is just starting has not written it yet.
                if let Some(socket) = processes::socket_of_running(&cluster)
                    && until_ready(layout, slot, &socket, &Startup::begin(layout)).await? == Started::Ready
                {
                    layout.record_socket(&socket)?;
                    return Ok(socket);
                }
            }
            Running::Stopped if is_listening(layout).await => {
                if let Some(socket) = join_other_container(layout, started_at).await? {
                    *slot = None;
                    return Ok(socket);
                }
            }
            Running::Stopped if kill_orphans(&cluster, started_at.elapsed())? == Orphans::None => {
                layout.restore_modes();
                let socket = layout.socket()?;
                layout.remove_stale_files(&socket);
                let libraries = preloaded_libraries(layout, &binaries).await;
                let log = layout.open_log()?;
                let startup = Startup::begin(layout);
                *slot = Some(spawn(layout, &binaries, &socket, &libraries, log)?);
                if until_ready(layout, slot, &socket, &startup).await? == Started::Ready {
                    return Ok(socket);
                }
                let logged = startup.log(layout);
                if started_at.elapsed() > LEFTOVERS_WITHIN
                    || !RETRYABLE_ERRORS.iter().any(|known| logged.contains(known))
                {
                    return Err(startup.failure(layout));
                }
            }
            Running::Stopped => {}
        }
        if started_at.elapsed() > LEFTOVERS_WITHIN + READY_WITHIN {
            return Err(EmbeddedError::NotReady { cluster, log: layout.log(), waited: started_at.elapsed() });
        }
        poll_delay().await;
    }
}

/// Whether a server has the cluster's socket open. One in another container does, although `/proc` does not show it.
pub(super) async fn is_listening(layout: &Layout) -> bool {
    match layout.recorded_socket() {
        Some(socket) => layout.has_one_server_for(&socket) && database::is_listening(&socket).await,
        None => false,
    }
}

/// The socket directory of a server that this process can reach, but not signal. `None` while it starts or stops.
async fn join_other_container(layout: &Layout, started_at: Instant) -> Result<Option<PathBuf>, EmbeddedError> {
    let Some(socket) = layout.recorded_socket() else { return Ok(None) };
    match database::probe(&socket).await {
        // The caller's first connection reports a rejection, with its reason.
        Readiness::Ready | Readiness::Rejecting => {
            tracing::info!("PostgreSQL is running in another container; using it until it stops");
            Ok(Some(socket))
        }
        Readiness::NotYet | Readiness::ShuttingDown => Ok(None),
        Readiness::Unresponsive => {
            let waited = Duration::from_secs(started_at.elapsed().as_secs());
            Err(EmbeddedError::NotReady { cluster: layout.cluster(), log: layout.log(), waited })
        }
    }
}

async fn create(layout: &Layout) -> Result<Binaries, EmbeddedError> {
    let binaries = Binaries::newest()?;
    let made = layout.new_cluster()?;
    tracing::info!(data = %layout.data().display(), "initializing a PostgreSQL cluster");
    let program = binaries.program("initdb");
    let mut initdb = command(layout, &program);
    initdb
        .args(["--encoding=UTF8", "--locale=C", "--auth=trust"])
        .arg(format!("--username={USER}"))
        .arg("-D")
        .arg(&made);
    let output = tokio::process::Command::from(initdb).kill_on_drop(true).output().await;
    let output = output.map_err(|source| EmbeddedError::Program { program, source })?;
    if !output.status.success() {
        let output = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        return Err(EmbeddedError::Initialise { cluster: layout.cluster(), output });
    }
    layout.append(&made.join("postgresql.conf"), CONFIGURATION)?;
    layout.install_cluster(&made)?;
    Ok(binaries)
}

/// The value for `shared_preload_libraries`: the operator's own libraries, and PL/pgSQL.
///
/// A package update replaces `plpgsql.so` under the running server, which may be unable to load the new one.
/// Connections inherit a preloaded library, so they never read the file. It is the only library that surehook's SQL
/// needs.
async fn preloaded_libraries(layout: &Layout, binaries: &Binaries) -> String {
    // A name without a directory would depend on `dynamic_library_path`.
    const PLPGSQL: &str = "$libdir/plpgsql";

    let mut show = command(layout, &binaries.program("postgres"));
    show.args(["-C", "shared_preload_libraries", "-D"]).arg(layout.cluster());
    let output = tokio::process::Command::from(show).kill_on_drop(true).output().await;

    // If the configuration cannot be read, the start fails too, and reports why.
    let printed = output.map(|output| output.stdout).unwrap_or_default();
    match String::from_utf8_lossy(&printed).trim() {
        "" => PLPGSQL.to_owned(),
        // Each reload logs a value that differs from the file's.
        configured if configured.split(',').any(|name| ["plpgsql", PLPGSQL].contains(&name.trim())) => {
            configured.to_owned()
        }
        configured => format!("{configured},{PLPGSQL}"),
    }
}

fn spawn(
    layout: &Layout,
    binaries: &Binaries,
    socket: &Path,
    libraries: &str,
    log: std::fs::File,
) -> Result<Server, EmbeddedError> {
    let program = binaries.program("postgres");
    let mut postgres = command(layout, &program);
    postgres.arg("-D").arg(layout.cluster()).arg("-k").arg(socket);
    postgres.args(["-c", "listen_addresses=", "-c", "port=5432", "-c", "unix_socket_permissions=0700"]);
    // Startup errors are read from the log.
    postgres.args(["-c", "logging_collector=off", "-c", "log_destination=stderr", "-c", "lc_messages=C"]);
    postgres.args(["-c", "cluster_name=surehook"]);
    postgres.arg("-c").arg(format!("shared_preload_libraries={libraries}"));
    // logind removes the POSIX shared memory of an ordinary account when its last session ends.
    postgres.args(["-c", "dynamic_shared_memory_type=mmap"]);
    // A separate process group keeps Ctrl-C from stopping the server before surehook has finished.
    postgres.process_group(0);
    let errors = log.try_clone().map_err(EmbeddedError::file("share", layout.log()))?;
    let child = postgres.stdout(log).stderr(errors).spawn();
    let child = child.map_err(|source| EmbeddedError::Program { program, source })?;
    Ok(Server { pid: Pid::from_child(&child), child: Some(child) })
}

fn command(layout: &Layout, program: &Path) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin").env("LC_ALL", "C");
    command.current_dir("/").stdin(Stdio::null());
    if let Some(account) = layout.account() {
        // The standard library also drops root's supplementary groups.
        command.uid(account.user).gid(account.group);
    }
    command
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Started {
    Ready,
    Ended,
}

async fn until_ready(
    layout: &Layout,
    slot: &mut Option<Server>,
    socket: &Path,
    startup: &Startup,
) -> Result<Started, EmbeddedError> {
    let cluster = layout.cluster();
    let mut is_stop_requested = false;
    while let Some(server) = slot {
        let probe = database::probe(socket).await;
        if !server.is_running(&cluster) {
            *slot = None;
            break;
        }
        match probe {
            Readiness::Ready => return Ok(Started::Ready),
            Readiness::Unresponsive if server.child.is_none() => {
                let waited = Duration::from_secs(startup.elapsed().as_secs());
                return Err(EmbeddedError::NotReady { cluster, log: layout.log(), waited });
            }
            // A smart shutdown could wait for clients forever, so make it a fast one.
            Readiness::ShuttingDown if !is_stop_requested => {
                processes::signal(server.pid, Signal::INT);
                is_stop_requested = true;
            }
            Readiness::ShuttingDown | Readiness::NotYet | Readiness::Rejecting | Readiness::Unresponsive => {
                startup.check(layout, probe)?;
            }
        }
        if startup.elapsed() > READY_WITHIN {
            return Err(EmbeddedError::NotReady { cluster, log: layout.log(), waited: READY_WITHIN });
        }
        poll_delay().await;
    }
    Ok(Started::Ended)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Orphans {
    None,
    Some,
}

/// Terminates the backends of a killed postmaster. Their shared memory is lost, and the next server recovers from the
/// WAL.
fn kill_orphans(cluster: &Path, since: Duration) -> Result<Orphans, EmbeddedError> {
    let orphans = processes::of_cluster(cluster);
    if orphans.is_empty() {
        return Ok(Orphans::None);
    }
    if since > LEFTOVERS_WITHIN {
        // A new server would share the data files with them.
        let pids = orphans.iter().map(|pid| pid.as_raw_nonzero().get()).collect();
        return Err(EmbeddedError::Orphans { cluster: cluster.to_owned(), pids });
    }
    let kind = if since < ORPHAN_GRACE { Signal::QUIT } else { Signal::KILL };
    for orphan in orphans {
        processes::signal(orphan, kind);
    }
    Ok(Orphans::Some)
}

/// Stops the cluster's server if it is running, whichever process started it.
pub(super) async fn stop(layout: &Layout, slot: &mut Option<Server>) -> Result<(), EmbeddedError> {
    let cluster = layout.cluster();
    let mut server = match (slot.take(), processes::running(&cluster)) {
        (Some(server), _) => server,
        (None, Running::Postmaster(pid)) => Server { pid, child: None },
        (None, _) => return Ok(()),
    };
    for (signal, timeout) in [(Signal::INT, FAST_WITHIN), (Signal::QUIT, IMMEDIATE_WITHIN)] {
        if server.is_running(&cluster) {
            processes::signal(server.pid, signal);
        }
        let started_at = Instant::now();
        while started_at.elapsed() < timeout {
            if !server.is_running(&cluster) {
                return Ok(());
            }
            poll_delay().await;
        }
        tracing::warn!(pid = server.pid.as_raw_nonzero().get(), ?signal, "timed out waiting for PostgreSQL to stop");
    }
    let pid = server.pid.as_raw_nonzero().get();
    *slot = Some(server);
    Err(EmbeddedError::Stop { cluster, pid })
}

/// Requests a shutdown without waiting. A server that has just started may not have written its pid file yet.
pub(super) fn request_stop(layout: &Layout, started: Option<&Server>) {
    match (started.filter(|server| server.child.is_some()), processes::running(&layout.cluster())) {
        (Some(Server { pid, .. }), _) => processes::signal(*pid, Signal::INT),
        (None, Running::Postmaster(pid)) => processes::signal(pid, Signal::INT),
        (None, _) => {}
    }
}
