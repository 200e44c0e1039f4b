//! Errors of the embedded PostgreSQL server.

use std::{io, path::PathBuf, time::Duration};

/// Why the embedded PostgreSQL server or a PostgreSQL program failed.
#[derive(Debug, thiserror::Error)]
pub enum EmbeddedError {
    /// No supported version is installed.
    #[error(
        "PostgreSQL 15 or later is not installed{}; install it (on Debian and Ubuntu: apt-get install postgresql), or use an external server with --database-url",
        version_list(.found)
    )]
    NotInstalled {
        /// The versions that were found.
        found: Vec<u32>,
    },
    /// One of PostgreSQL's programs failed.
    #[error("{program}: {message}")]
    Dump {
        /// The program.
        program: &'static str,
        /// Its error output.
        message: String,
    },
    /// The cluster needs a version that is not installed.
    #[error(
        "the data in {} was created by PostgreSQL {wanted}, which is not installed{}; install it again (on Debian and Ubuntu: apt-get install postgresql-{wanted}) or add its programs to PATH; moving to a newer version needs both (see {})",
        .cluster.display(), version_list(.found), surehook_core::manual::page("docs/guides/upgrading.md")
    )]
    OtherVersion {
        /// The cluster.
        cluster: PathBuf,
        /// The version that created it.
        wanted: u32,
        /// The versions that were found.
        found: Vec<u32>,
    },
    /// `PG_VERSION` is invalid or unsupported.
    #[error("{} is not a supported PostgreSQL cluster (PG_VERSION is {version:?}); restore a backup into a new data directory", .cluster.display())]
    NoCluster {
        /// The directory.
        cluster: PathBuf,
        /// The content of the file.
        version: String,
    },
    /// The process runs as root, and there is no unprivileged account for PostgreSQL.
    #[error(
        "PostgreSQL refuses to run as root, and this machine has no postgres account; create one with: useradd --system postgres"
    )]
    NoAccount,
    /// The account that runs PostgreSQL cannot reach the data directory.
    #[error(
        "PostgreSQL refuses to run as root, so it runs as {account}, and {account} cannot enter {}; allow that with: chmod o+x {0}, or choose another --data (the default is /var/lib/surehook)",
        .folder.display()
    )]
    NotPassable {
        /// The first directory that it cannot enter.
        folder: PathBuf,
        /// The account.
        account: String,
    },
    /// The data directory belongs to another user.
    #[error("{} belongs to another user (uid {owner}); run surehook as that user or as root, or choose another --data", .path.display())]
    NotOurs {
        /// The inaccessible path.
        path: PathBuf,
        /// The owner's uid.
        owner: u32,
    },
    /// The cluster belongs to root.
    #[error("{} belongs to root, but PostgreSQL refuses to run as root; change its owner with: chown -R {account} {0}", .cluster.display())]
    ClusterOfRoot {
        /// The cluster.
        cluster: PathBuf,
        /// The account that should own it.
        account: String,
    },
    /// A file operation failed.
    #[error("cannot {action} {}", .path.display())]
    File {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A program could not be started.
    #[error("cannot run {}", .program.display())]
    Program {
        /// The program.
        program: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// `initdb` failed.
    #[error("initdb cannot create the cluster {}:\n{output}", .cluster.display())]
    Initialise {
        /// The cluster's intended path.
        cluster: PathBuf,
        /// The error output.
        output: String,
    },
    /// The server exited during startup.
    #[error("PostgreSQL failed to start in {}; the end of {} reads:\n{words}", .cluster.display(), .log.display())]
    Start {
        /// The cluster.
        cluster: PathBuf,
        /// The log.
        log: PathBuf,
        /// The end of the log.
        words: String,
    },
    /// The cluster is open in single-user mode.
    #[error("PostgreSQL is running in single-user mode (process {pid}) in {}; stop it first", .cluster.display())]
    SingleUser {
        /// The cluster.
        cluster: PathBuf,
        /// The process.
        pid: i32,
    },
    /// Processes of a killed server do not exit.
    #[error("processes of an earlier PostgreSQL server in {} did not exit after SIGKILL: {pids:?}; check for hung disk I/O", .cluster.display())]
    Orphans {
        /// The cluster.
        cluster: PathBuf,
        /// The processes.
        pids: Vec<i32>,
    },
    /// The server is running but does not accept connections.
    #[error("PostgreSQL is running in {} but was not ready within {waited:?}; see {}", .cluster.display(), .log.display())]
    NotReady {
        /// The cluster.
        cluster: PathBuf,
        /// The log.
        log: PathBuf,
        /// The time waited.
        waited: Duration,
    },
    /// Another process supervises the server, which does not respond.
    #[error("another surehook process or a PostgreSQL upgrade is using {}, and its PostgreSQL server did not respond within {waited:?}; wait for the upgrade, or check that process", .data.display())]
    Silent {
        /// The data directory.
        data: PathBuf,
        /// The time waited.
        waited: Duration,
    },
    /// The server did not shut down.
    #[error("PostgreSQL (process {pid}) in {} did not shut down", .cluster.display())]
    Stop {
        /// The cluster.
        cluster: PathBuf,
        /// The postmaster.
        pid: i32,
    },
    /// The role's database could not be created or reached.
    #[error("cannot create or open the database {database}")]
    Database {
        /// Its name.
        database: String,
        /// The cause.
        #[source]
        source: tokio_postgres::Error,
    },
}

impl EmbeddedError {
    pub(super) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }
}

fn version_list(versions: &[u32]) -> String {
    match versions {
        [] => String::new(),
        _ => format!(" (found: {})", versions.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")),
    }
}
