//! The embedded PostgreSQL server on an ordinary host: signals, package updates, volumes and containers.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use surehook_store::postgres::{self, Role};
use surehook_testkit::postgres::connect;
use surehook_testkit::{DEADLINE, eventually, prerequisite};

use crate::world::{isolated_command, program};

/// A directory that PostgreSQL's account can traverse, and the path of a data directory in it.
fn data_directory() -> (tempfile::TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o711)).unwrap();
    let data = directory.path().canonicalize().unwrap().join("data");
    (directory, data)
}

fn surehook(data: &Path, arguments: &[&str]) -> Command {
    let mut command = isolated_command();
    command.env_remove("SUREHOOK_DATABASE_URL").arg("--data").arg(data).args(arguments).stdin(Stdio::null());
    command
}

/// Runs a command that must succeed, and returns its standard output.
#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a shell script that must succeed, with `argument` as `$1`.
#[track_caller]
fn shell(script: &str, argument: impl AsRef<OsStr>) {
    output_of(Command::new("sh").args(["-ec", script, "sh"]).arg(argument));
}

/// Creates a cluster with Debian's PostgreSQL 15, even if `PATH` has a newer one. Without it, the caller is skipped.
fn create_cluster_of_version_15(data: &Path) -> bool {
    if !prerequisite::programs(&["/usr/lib/postgresql/15/bin/postgres"]) {
        return false;
    }
    output_of(surehook(data, &["migrate"]).env("PATH", "/usr/bin:/bin"));
    let is_created = fs::read_to_string(data.join("postgres/PG_VERSION")).unwrap().trim() == "15";
    if !is_created {
        prerequisite::skip("PostgreSQL 15 as the newest packaged version");
    }
    is_created
}

/// A running `serve`. Dropping it kills the process, but not its PostgreSQL.
struct Service(Child);

impl Service {
    const ARGUMENTS: &[&str] = &["serve", "--listen", "127.0.0.1:0"];

    fn start(command: &mut Command) -> Self {
        let mut service = Self(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        let mut line = String::new();
        BufReader::new(service.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert!(line.contains("serves on"), "{command:?} has ended");
        service
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn a_package_update_breaks_no_connection_and_doctor_asks_for_a_restart() {
    let (package, data) = data_directory();
    if !create_cluster_of_version_15(&data) {
        return;
    }
    // Debian's `postgres` finds its libraries in `../lib`, so these copies act as an installed package.
    let install = r#"cd "$1"; umask 022; mkdir bin lib; from=/usr/lib/postgresql/15
                     cp $from/bin/postgres $from/bin/initdb bin
                     cp $from/lib/plpgsql.so $from/lib/auto_explain.so lib"#;
    let update = r#"cd "$1"; cp bin/postgres new; mv new bin/postgres; echo incompatible > new; mv new lib/plpgsql.so"#;
    shell(install, package.path());
    let path = format!("{}/bin:{}", package.path().display(), std::env::var("PATH").unwrap());

    shell(r#"echo "shared_preload_libraries = auto_explain" >> "$1/postgres/postgresql.conf""#, &data);
    let service = Service::start(surehook(&data, Service::ARGUMENTS).env("PATH", path));
    let joined = postgres::open(&data, Role::Surehook).await.unwrap();
    assert!(!output_of(&mut surehook(&data, &["doctor"])).contains("restart surehook"));

    shell(update, package.path());
    let client = connect(joined.url()).await;
    client.batch_execute("DO $$ BEGIN END $$").await.unwrap();
    client.batch_execute("SHOW auto_explain.log_format").await.expect("the operator's library is loaded");
    let pid_file = fs::read_to_string(data.join("postgres/postmaster.pid")).unwrap();
    if fs::read_link(format!("/proc/{}/exe", pid_file.lines().next().unwrap())).is_ok() {
        assert!(output_of(&mut surehook(&data, &["doctor"])).contains("restart surehook"));
    } else {
        prerequisite::skip("CAP_SYS_PTRACE, to see the server's program");
    }

    client.close().await;
    drop(service);
    joined.stop().await.unwrap();
}

/// PostgreSQL 18 itself finds no PL/pgSQL with this setting.
#[test]
fn the_server_starts_with_another_library_path() {
    let (_directory, data) = data_directory();
    if !create_cluster_of_version_15(&data) {
        return;
    }
    shell(r#"echo "dynamic_library_path = '/opt/extensions'" >> "$1/postgres/postgresql.conf""#, &data);

    output_of(&mut surehook(&data, &["migrate"]));
    assert_eq!(output_of(&mut surehook(&data, &["endpoint", "list", "--json"])).trim(), "[]");
}

#[tokio::test]
async fn interrupted_command_stops_its_server() {
    let (_directory, data) = data_directory();
    let mut command = isolated_command();
    // It waits for the secret, with the database open.
    let arguments = ["endpoint", "add", "ci", "--repo", "*", "--url", "https://ci.example.com/", "--secret-file", "-"];
    command.args(arguments).arg("--data").arg(&data).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.spawn().unwrap();
    let cluster = data.join("postgres/postmaster.pid");
    eventually(DEADLINE, async || cluster.exists().then_some(())).await;
    let joined = postgres::open(&data, Role::Surehook).await.unwrap();
    let is_open = "SELECT to_regclass('pushes') IS NOT NULL";
    let client = connect(joined.url()).await;
    eventually(DEADLINE, async || client.query_one(is_open, &[]).await.unwrap().get::<_, bool>(0).then_some(())).await;
    client.close().await;
    joined.stop().await.unwrap();
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130));
    eventually(DEADLINE, async || (!cluster.exists()).then_some(())).await;
}

#[tokio::test]
async fn a_volume_that_became_group_writable_starts_at_the_same_url() {
    let (_directory, data) = data_directory();
    let service = Service::start(&mut surehook(&data, Service::ARGUMENTS));
    let socket = fs::read_to_string(data.join("postgres.socket")).unwrap();
    drop(service);
    shell(r#"kill -INT "$(head -n 1 "$1/postgres/postmaster.pid")""#, &data);
    eventually(DEADLINE, async || (!data.join("postgres/postmaster.pid").exists()).then_some(())).await;

    // Kubernetes does this to a volume with an `fsGroup`.
    shell(r#"chmod -R g+rwX "$1"; find "$1" -type d -exec chmod g+s {} +"#, &data);
    let service = Service::start(&mut surehook(&data, Service::ARGUMENTS));
    assert_eq!(fs::read_to_string(data.join("postgres.socket")).unwrap(), socket);

    drop(service);
    postgres::open(&data, Role::Surehook).await.unwrap().stop().await.unwrap();
}

#[tokio::test]
async fn the_lingering_server_of_a_replaced_cluster_is_not_used() {
    let (_directory, data) = data_directory();
    output_of(&mut surehook(&data, &["migrate"]));
    shell(r#"cp -a "$1/postgres" "$1/restored""#, &data);
    let service = Service::start(&mut surehook(&data, Service::ARGUMENTS));
    output_of(&mut surehook(&data, &["repo", "create", "discarded"]));
    drop(service);

    shell(r#"cd "$1"; mv postgres replaced; mv restored postgres"#, &data);
    let listed = output_of(&mut surehook(&data, &["repo", "list"]));
    shell(r#"kill -QUIT "$(head -n 1 "$1/replaced/postmaster.pid")""#, &data);
    assert!(!listed.contains("discarded"), "{listed}");
}

#[tokio::test]
async fn a_server_in_another_container_is_used_and_left_alone() {
    const CONTAINER: [&str; 4] = ["--pid", "--ipc", "--fork", "--mount-proc"];
    if !Command::new("unshare").args(CONTAINER).arg("true").status().is_ok_and(|status| status.success()) {
        return prerequisite::skip("unshare --pid");
    }
    let (_directory, data) = data_directory();
    drop(Service::start(&mut surehook(&data, Service::ARGUMENTS)));
    let guards = || ["postgres/postmaster.pid", "postgres.socket"].map(|name| fs::read_to_string(data.join(name)).ok());
    let before = guards();

    // The second command needs the socket that the first one has left.
    for name in ["first", "second"] {
        let mut command = Command::new("unshare");
        command.env("SUREHOOK_CONFIG", "/dev/null").env_remove("SUREHOOK_DATABASE_URL");
        output_of(command.args(CONTAINER).args([program(), "repo", "create", name, "--data"]).arg(&data));
        assert_eq!(guards(), before);
    }

    // This command can see the server, and stops it.
    assert!(output_of(&mut surehook(&data, &["repo", "list"])).contains("second"));
}
