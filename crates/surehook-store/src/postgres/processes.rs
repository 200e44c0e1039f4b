//! Finds and signals a cluster's processes. Process ids are reused, so each is verified in `/proc`.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _, os::unix::fs::MetadataExt as _, path::Path};

use rustix::process::{Pid, Signal, kill_process};

/// The process that `postmaster.pid` names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Running {
    /// This postmaster runs the cluster.
    Postmaster(Pid),
    /// The cluster is open in single-user mode.
    SingleUser(Pid),
    /// The file names no running process of the cluster.
    Stopped,
}

/// Finds the process that runs `cluster`.
pub(super) fn running(cluster: &Path) -> Running {
    let Ok(text) = std::fs::read_to_string(cluster.join("postmaster.pid")) else { return Running::Stopped };
    let Some(number) = text.lines().next().and_then(|line| line.trim().parse::<i32>().ok()) else {
        return Running::Stopped;
    };
    match Pid::from_raw(number.saturating_abs()) {
        Some(pid) if belongs(pid, cluster) && number > 0 => Running::Postmaster(pid),
        Some(pid) if belongs(pid, cluster) => Running::SingleUser(pid),
        _ => Running::Stopped,
    }
}

/// The socket directory recorded in `postmaster.pid`.
pub(super) fn socket_of_running(cluster: &Path) -> Option<std::path::PathBuf> {
    let text = std::fs::read_to_string(cluster.join("postmaster.pid")).ok()?;
    let directory = text.lines().nth(4)?.trim();
    directory.starts_with('/').then(|| directory.into())
}

/// Whether this is a PostgreSQL process whose working directory is the cluster.
pub(super) fn belongs(pid: Pid, cluster: &Path) -> bool {
    let process = Path::new("/proc").join(pid.as_raw_nonzero().to_string());
    let is_cluster = |directory: std::fs::Metadata| {
        std::fs::metadata(cluster)
            .is_ok_and(|cluster| (directory.dev(), directory.ino()) == (cluster.dev(), cluster.ino()))
    };
    match std::fs::metadata(process.join("cwd")) {
        // After an upgrade of the package the link reads "…/postgres (deleted)".
        Ok(directory) => {
            is_cluster(directory) && std::fs::read_link(process.join("exe")).is_ok_and(|program| is_postgres(&program))
        }
        // In a container, root may be unable to inspect other users' processes. The postmaster's command line
        // identifies it too.
        Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
            let line = std::fs::read(process.join("cmdline")).unwrap_or_default();
            let mut words = line.split(|byte| *byte == 0).map(|word| Path::new(OsStr::from_bytes(word)));
            words.next().is_some_and(is_postgres) && words.any(|word| std::fs::metadata(word).is_ok_and(is_cluster))
        }
        Err(_) => false,
    }
}

/// Whether the file that the process was started from has been replaced or deleted.
pub(super) fn has_replaced_program(pid: Pid) -> bool {
    let program = std::fs::read_link(format!("/proc/{}/exe", pid.as_raw_nonzero()));
    program.is_ok_and(|program| program.as_os_str().as_bytes().ends_with(b" (deleted)"))
}

fn is_postgres(program: &Path) -> bool {
    program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("postgres"))
}

/// All running processes of the cluster.
pub(super) fn of_cluster(cluster: &Path) -> Vec<Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    ids.filter(|pid| belongs(*pid, cluster)).collect()
}

/// Sends a signal. A process that has already exited is not an error.
pub(super) fn signal(pid: Pid, signal: Signal) {
    if let Err(error) = kill_process(pid, signal)
        && error != rustix::io::Errno::SRCH
    {
        tracing::warn!(pid = pid.as_raw_nonzero().get(), ?signal, %error, "cannot signal a PostgreSQL process");
    }
}
