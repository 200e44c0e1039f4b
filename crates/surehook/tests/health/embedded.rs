//! Commands quote the log of an embedded PostgreSQL server that cannot start or rejects connections.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use surehook_store::postgres::{self, Role};
use surehook_testkit::{DEADLINE, eventually};

use crate::world::isolated_command;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: waits until a frozen database times out"]
async fn commands_show_why_the_server_of_another_process_is_unusable() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(directory.path(), Permissions::from_mode(0o711)).unwrap();
    let (data, cluster) = (directory.path().join("data"), directory.path().join("data/postgres"));
    let supervisor = postgres::open(&data, Role::Surehook).await.unwrap();
    let signal = |name: &str| {
        let pid_file = fs::read_to_string(cluster.join("postmaster.pid")).unwrap();
        assert!(Command::new("kill").args([name, pid_file.lines().next().unwrap()]).status().unwrap().success());
    };
    let run = |arguments: &[&str]| {
        let mut command = isolated_command();
        // The last `doctor` waits for its deadline.
        command.env_remove("TEST_TIMINGS");
        command.env_remove("SUREHOOK_DATABASE_URL").stdin(Stdio::null()).arg("--data").arg(&data);
        let output = command.args(arguments).output().unwrap();
        (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
    };
    let assert_quotes = |arguments: &[&str], expected: &str| {
        let (is_success, text) = run(arguments);
        assert!(!is_success && text.contains(expected) && !text.contains("another surehook process"), "{text}");
    };

    let settings = fs::read_to_string(cluster.join("postgresql.conf")).unwrap();
    fs::write(cluster.join("postgresql.conf"), format!("{settings}no_such_setting = 1\n")).unwrap();
    signal("-INT");
    eventually(DEADLINE, async || (!cluster.join("postmaster.pid").exists()).then_some(())).await;
    assert_quotes(&["doctor"], "no_such_setting");
    assert_quotes(&["repo", "list"], "no_such_setting");

    let rules = fs::read(cluster.join("pg_hba.conf")).unwrap();
    fs::write(cluster.join("pg_hba.conf"), "local all all reject\n").unwrap();
    fs::write(cluster.join("postgresql.conf"), settings).unwrap();
    assert_quotes(&["repo", "list"], "pg_hba.conf rejects connection");

    fs::write(cluster.join("pg_hba.conf"), rules).unwrap();
    signal("-HUP");
    let (is_success, text) = run(&["migrate"]);
    assert!(is_success, "{text}");

    signal("-STOP");
    let results = std::thread::scope(|scope| {
        let doctor = scope.spawn(|| run(&["doctor"]));
        [(run(&["repo", "list"]), "was not ready within"), (doctor.join().unwrap(), "has not responded within")]
    });
    signal("-CONT");
    for ((is_success, text), expected) in results {
        assert!(!is_success && text.contains(expected), "{text}");
    }
    supervisor.stop().await.unwrap();
}
