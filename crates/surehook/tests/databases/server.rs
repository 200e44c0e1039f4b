//! A PostgreSQL server with TCP, TLS and authentication, and a home directory from which psql and surehook connect to it.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;
use std::process::{Command, Stdio};

use surehook_testkit::postgres::{Cluster, Settings, connect};
use surehook_testkit::prerequisite;

use super::{assert_mentions, exits};
use crate::world::program;

const RULES: &str = "local all all trust
hostssl all encrypted all trust
hostnossl all plain all trust
hostssl all scram all scram-sha-256
hostssl all certified all cert
host all postgres all trust
";

const ROLES: &str = "CREATE ROLE encrypted LOGIN SUPERUSER; CREATE ROLE plain LOGIN SUPERUSER;
    CREATE ROLE certified LOGIN SUPERUSER; CREATE ROLE scram LOGIN SUPERUSER PASSWORD 'p@ss:w/rd x'";

pub(super) struct Server {
    pub(super) cluster: Cluster,
    pub(super) port: u16,
    home: tempfile::TempDir,
    _reservation: tokio::net::TcpSocket,
}

impl Server {
    /// Starts without TLS. `None` if the test is skipped.
    pub(super) async fn start() -> Option<Self> {
        if !prerequisite::programs(&["openssl", "psql"]) {
            return None;
        }
        let home = tempfile::tempdir().unwrap();
        exits(0, Command::new("sh").args(["-c", include_str!("certificates.sh")]).current_dir(&home));
        let (reservation, address) = surehook_testkit::receiver::reserve_port();
        let port = address.port();
        let more = vec!["listen_addresses=127.0.0.1".into(), format!("port={port}")];
        let cluster = Cluster::start(Settings { more, ..Settings::default() }).await;
        connect(&cluster.url("postgres")).await.batch_execute(ROLES).await.unwrap();
        std::fs::write(cluster.data().join("pg_hba.conf"), RULES).unwrap();
        cluster.restart().await;
        Some(Self { cluster, port, home, _reservation: reservation })
    }

    /// Restarts with TLS and one of the certificates of `certificates.sh`.
    pub(super) async fn present(&self, name: &str) {
        let data = self.cluster.data();
        let (certificate, key) = (format!("{name}.crt"), format!("{name}.key"));
        for (from, to) in [(certificate.as_str(), "server.crt"), (&key, "server.key"), ("ca.crt", "ca.crt")] {
            std::fs::copy(self.home().join(from), data.join(to)).unwrap();
            std::os::unix::fs::chown(data.join(to), Some(data.metadata().unwrap().uid()), None).unwrap();
        }
        std::fs::write(data.join("postgresql.auto.conf"), "ssl = on\nssl_ca_file = 'ca.crt'\n").unwrap();
        self.cluster.restart().await;
    }

    pub(super) fn home(&self) -> &Path {
        self.home.path()
    }

    pub(super) fn write(&self, file: &str, mode: u32, text: &str) {
        std::fs::write(self.home().join(file), text).unwrap();
        std::fs::set_permissions(self.home().join(file), std::fs::Permissions::from_mode(mode)).unwrap();
    }

    /// surehook, with `PG*` variables that lead to this server unless `url` overrides them.
    pub(super) fn surehook(&self, url: &str) -> Command {
        let mut command = self.command(program());
        command.env("SUREHOOK_DATABASE_URL", url).env("SUREHOOK_DATA", self.home().join("data"));
        command
    }

    /// Checks that both psql and surehook connect, or that both fail and surehook's error contains the given text.
    #[track_caller]
    pub(super) fn compare(&self, url: &str, variables: &[(&str, &str)], expected: Result<(), &str>) {
        let mut psql = self.command("psql");
        exits(
            if expected.is_ok() { 0 } else { 2 },
            psql.envs(variables.iter().copied()).args(["-Xwc", "SELECT 1", url]),
        );
        let mut surehook = self.surehook(url);
        let output = exits(expected.is_err().into(), surehook.envs(variables.iter().copied()).args(["migrate"]));
        assert_mentions(&output, expected.err().as_slice());
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("SUREHOOK_CONFIG", "/dev/null");
        command.env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", self.home());
        command.envs([("PGHOST", "localhost"), ("PGUSER", "encrypted"), ("PGDATABASE", "postgres")]);
        command.env("PGPORT", self.port.to_string()).current_dir(self.home()).stdin(Stdio::null());
        command
    }
}
