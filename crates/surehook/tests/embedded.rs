//! The embedded PostgreSQL server under a command that gets a signal.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use surehook_store::postgres::{self, Role};
use surehook_testkit::postgres::connect;
use surehook_testkit::{DEADLINE, eventually};

use crate::world::isolated_command;

#[tokio::test]
async fn interrupted_command_stops_its_server() {
    // PostgreSQL's account must be able to traverse the directory.
    let directory = tempfile::tempdir().unwrap();
    std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o711)).unwrap();
    let data = directory.path().join("data");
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
