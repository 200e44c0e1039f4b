//! A temporary PgBouncer on a Unix socket.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use super::cluster::{Account, command, unprivileged};
use super::{Cluster, try_connect};
use crate::memory::memory_or_temp_directory;
use crate::{DEADLINE, try_eventually};

/// The usual locations of PgBouncer.
const PROGRAMS: [&str; 3] = ["/usr/sbin/pgbouncer", "/usr/bin/pgbouncer", "/usr/local/bin/pgbouncer"];

/// Runs PgBouncer until the test process closes this script's input.
const GUARDIAN: &str = r#"
    trap '' INT TERM HUP PIPE
    "$1" -q pgbouncer.ini >output 2>&1 &
    echo $!
    exec >/dev/null 2>&1
    cat
    kill $!
    wait
    rm -rf "$2"
"#;

/// A running PgBouncer. It stops when dropped, or when the test process exits for any reason.
#[derive(Debug)]
pub struct Pgbouncer {
    directory: PathBuf,
    guardian: Child,
}

impl Pgbouncer {
    /// Starts a transaction pooler that rotates through `servers` connections, so that session state cannot survive by chance.
    /// Returns `None` and skips the test if PgBouncer is not installed.
    pub async fn start(cluster: &Cluster, servers: u32) -> Option<Self> {
        Self::start_in_mode(cluster, servers, "transaction").await
    }

    /// Like [`Self::start`], with this `pool_mode`.
    pub async fn start_in_mode(cluster: &Cluster, servers: u32, mode: &str) -> Option<Self> {
        let Some(program) = PROGRAMS.iter().map(Path::new).find(|program| program.exists()) else {
            crate::prerequisite::skip("pgbouncer");
            return None;
        };
        let pooler = Self::create(program, cluster, servers, mode);
        if try_eventually(DEADLINE, async || try_connect(&pooler.url("postgres")).await.ok()).await.is_none() {
            let stdout = std::fs::read_to_string(pooler.directory.join("output")).unwrap_or_default();
            panic!("pgbouncer did not start; it said:\n{stdout}");
        }
        Some(pooler)
    }

    fn create(program: &Path, cluster: &Cluster, servers: u32, mode: &str) -> Self {
        let account = unprivileged();
        let directory = tempfile::Builder::new()
            .prefix("shpb-")
            .permissions(std::fs::Permissions::from_mode(0o700))
            .tempdir_in(memory_or_temp_directory())
            .expect("a temporary folder for pgbouncer")
            .keep();
        let settings = format!(
            "[databases]\n* = host={} user=postgres\n\
             [pgbouncer]\nlisten_addr =\nlisten_port = 5432\nunix_socket_dir = {}\nauth_type = any\npool_mode = {mode}\n\
             default_pool_size = {servers}\nmax_client_conn = 1000\nserver_round_robin = 1\nserver_login_retry = 1\n",
            cluster.directory().display(),
            directory.display()
        );
        std::fs::write(directory.join("pgbouncer.ini"), settings).expect("pgbouncer's settings are written");
        if let Some(Account { user, group }) = account {
            std::os::unix::fs::chown(&directory, Some(user), Some(group)).expect("the folder is given away");
        }
        let mut guardian = command(Path::new("/bin/sh"), &directory, account);
        guardian.args(["-c", GUARDIAN, "guardian"]).args([program, &directory]);
        // A group of its own, so that Ctrl-C does not reach it before its work is done.
        guardian.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut guardian = guardian.spawn().expect("the guardian starts");
        let answers = guardian.stdout.take().expect("the guardian's output");
        BufReader::new(answers).read_line(&mut String::new()).expect("the guardian answers");
        Self { directory, guardian }
    }

    /// Returns a connection string for `database` through the pooler.
    pub fn url(&self, database: &str) -> String {
        format!("host={} user=postgres dbname={database}", self.directory.display())
    }
}

impl Drop for Pgbouncer {
    fn drop(&mut self) {
        drop(self.guardian.stdin.take());
        let _ = self.guardian.wait();
    }
}
