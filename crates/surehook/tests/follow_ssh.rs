//! Following a remote over SSH. The other transports are covered by `tests/interop/test_follow.py`.

use std::fs;
use std::process::Command;

use surehook_testkit::receiver::Receiver;
use surehook_testkit::sshd::{self, SshServer};

use crate::world::{World, payloads};

#[tokio::test]
async fn a_remote_is_followed_with_a_stored_key_and_a_verified_host() {
    if !sshd::is_installed() {
        return;
    }
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    let directory = world.git.path().join("ssh");
    let ssh = SshServer::start(&directory);
    ssh.allow_git_shell();
    let upstream = world.git.init("upstream").await;
    let first = upstream.commit("a", "1").await;
    let url = ssh.url(upstream.path().to_str().unwrap());
    let read = |name: &str| fs::read_to_string(directory.join(name)).unwrap();
    let follow = |key: &str, host_key: &str| {
        fs::write(directory.join("hosts"), format!("[127.0.0.1]:* {}", read(host_key))).unwrap();
        let mut command = world.command(&world.database_url, &["repo", "follow", &url, "--name=app", "--interval=1s"]);
        command.args(["--ssh-key-file", key, "--known-hosts-file=hosts"]).current_dir(&directory);
        let output = command.output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
    };
    for (key, host_key, expected) in [
        ("client.pub", "host.pub", "expected the private key"),
        ("client", "client.pub", "host key does not match"),
        ("host", "host.pub", "credentials are missing or were rejected"),
    ] {
        let error = follow(key, host_key).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let key = read("client");
    fs::write(directory.join("client"), key.replace('\n', "\r\n")).unwrap();
    follow("client", "host.pub").unwrap();
    fs::remove_file(directory.join("client")).unwrap();

    world.endpoint("ci", "app", &receiver.url("/"), &[]);
    let server = world.serve();
    let second = upstream.commit("a", "2").await;
    let event = payloads(&receiver.wait_for(1).await).remove(0);
    assert_eq!([&event["before"], &event["after"], &event["repository"]["ssh_url"]], [&first, &second, &url]);

    ssh_key_is_not_on_disk(&world, &key);
    fs::remove_file(ssh.home().join(".ssh/authorized_keys")).unwrap();
    world.until("a failure", "SELECT count(failing_since) FROM remotes").await;
    world.sql.batch_execute("UPDATE remotes SET failing_since = failing_since - interval '1 minute'").await.unwrap();
    world.until("an alert", "SELECT count(*) FROM alerts WHERE kind = 'remote_rejected' AND resolved_at IS NULL").await;
    drop(server);
    world.run(&["repo", "delete", "app"]);
    assert_eq!(world.count("SELECT count(*) FROM alerts WHERE kind LIKE 'remote%' AND resolved_at IS NULL").await, 0);
    assert_eq!(world.count("SELECT count(*) FROM remote_secrets").await, 2, "an undelete needs them");
    world.run(&["repo", "delete", "app", "--purge"]);
    assert_eq!(world.count("SELECT count(*) FROM remote_secrets").await, 0);
}

#[tokio::test]
async fn root_fetches_as_the_owner_of_the_data_directory() {
    // ssh needs an account that exists.
    const NOBODY: u32 = 65_534;
    if !sshd::is_installed() || !surehook_testkit::prerequisite::root() {
        return;
    }
    let world = World::new().await;
    std::os::unix::fs::chown(world.data(), Some(NOBODY), Some(NOBODY)).unwrap();
    let directory = world.git.path().join("ssh");
    let ssh = SshServer::start(&directory);
    ssh.allow_git_shell();
    let upstream = world.git.init("upstream").await;
    let url = ssh.url(upstream.path().to_str().unwrap());
    let [key, host_key, hosts] = ["client", "host.pub", "hosts"].map(|name| directory.join(name).display().to_string());
    fs::write(&hosts, format!("[127.0.0.1]:* {}", fs::read_to_string(host_key).unwrap())).unwrap();
    world.run(&["repo", "follow", &url, "--name=app", "--ssh-key-file", &key, "--known-hosts-file", &hosts]);
    upstream.commit("a", "1").await;
    assert_eq!(world.json(&["repo", "fetch", "app"])["updated"], 1);
    let found = Command::new("find").arg(world.data().join("repositories")).args(["-user", "root"]).output().unwrap();
    assert!(found.status.success() && found.stdout.is_empty(), "{found:?}");
}

/// The data directory includes the mirror and the server's log.
fn ssh_key_is_not_on_disk(world: &World, key: &str) {
    let mut grep = Command::new("grep");
    let found = grep.args(["-rlF", key.lines().nth(4).unwrap()]).arg(world.data()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");
}
