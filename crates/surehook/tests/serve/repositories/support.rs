//! A running server with an admin token, a working copy and a receiver.

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use serde_json::Value;
use surehook_testkit::eventually;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::Receiver;

use crate::world::{DEADLINE, Running, World, payloads, script};

pub(super) struct Fixture {
    pub(super) server: Running,
    pub(super) world: World,
    pub(super) token: String,
    receiver: Receiver,
}

impl Fixture {
    pub(super) async fn new() -> Self {
        let world = World::new().await;
        let server = world.serve();
        let token = world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned();
        world.git.init("work").await.commit("file", "initial").await;
        Self { server, world, token, receiver: Receiver::accepting().await }
    }

    /// Creates a hosted repository, subscribes the endpoint `ci` to it, and returns its id.
    pub(super) fn create(&self, name: &str) -> String {
        let created = self.world.json(&["repo", "create", name]);
        self.subscribe("ci", name);
        created["repository_id"].as_str().unwrap().to_owned()
    }

    /// Imports a new bare repository as `app`, subscribes the endpoint `ci` to it, and returns its path.
    pub(super) async fn import(&self) -> String {
        let path = self.world.git.init_bare("app.git").await.path().to_str().unwrap().to_owned();
        self.world.run(&["repo", "import", &path]);
        self.subscribe("ci", "app");
        path
    }

    pub(super) fn subscribe(&self, endpoint: &str, scope: &str) {
        self.world.endpoint(endpoint, scope, &self.receiver.url("/"), &[]);
    }

    pub(super) fn url(&self, name: &str) -> String {
        format!("http://ci:{}@{}/{name}.git", self.token, self.server.address)
    }

    pub(super) fn directory(&self, name: &str) -> PathBuf {
        self.world.data().join(format!("repositories/{name}.git"))
    }

    pub(super) fn work(&self) -> Checkout<'_> {
        self.world.git.at(self.world.git.path().join("work"))
    }

    /// Pushes a new commit to `main` and returns its id.
    pub(super) async fn push(&self, url: &str) -> String {
        let commit = self.work().commit("file", "changed").await;
        self.work().ok(["push", "--quiet", url, "main"]).await;
        commit
    }

    /// Waits for the webhook with this number, counting from 1.
    pub(super) async fn webhook(&self, number: usize) -> Value {
        payloads(&self.receiver.wait_for(number).await).swap_remove(number - 1)
    }

    /// Runs a command, checks its exit code, and returns its standard error.
    pub(super) fn stderr(&self, code: i32, arguments: &[&str]) -> String {
        let output = self.world.command(&self.world.database_url, arguments).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {text}");
        text
    }

    pub(super) fn spawn(&self, arguments: &[&str]) -> Child {
        self.world.command(&self.world.database_url, arguments).stdout(Stdio::null()).spawn().unwrap()
    }

    /// Runs a command on `app` while a push to `url` is paused in a hook. The command must block new pushes, and the
    /// paused one must be acknowledged and delivered.
    pub(super) async fn assert_drains(&self, directory: &Path, url: &str, arguments: &[&str]) {
        let (pushing, paused) = self.pause_push(directory, url).await;
        let mut command = self.spawn(arguments);
        let status = eventually(DEADLINE, async || {
            let path = "/app.git/info/refs?service=git-receive-pack";
            Some(self.world.head(&self.server, path, Some(&self.token)).0).filter(|status| *status != 200)
        })
        .await;
        std::fs::remove_file(paused).unwrap();
        let pushed = pushing.wait_with_output().await.unwrap();
        assert!(command.wait().unwrap().success());
        assert!(pushed.status.success(), "{pushed:?}");
        assert_eq!(self.world.count("SELECT count(*) FROM outbox_events WHERE aggregate_name = 'app'").await, 1);
        assert_eq!(self.webhook(1).await["after"], self.work().ok(["rev-parse", "main"]).await);
        assert_eq!(status, 503);
    }

    /// Starts a push that waits in `pre-receive` until the returned file is removed.
    pub(super) async fn pause_push(&self, directory: &Path, url: &str) -> (tokio::process::Child, PathBuf) {
        let (paused, hooks) = (self.world.git.path().join("paused"), directory.join("hooks"));
        std::fs::create_dir_all(&hooks).unwrap();
        script(
            &hooks,
            "pre-receive",
            &format!("#!/bin/sh\ntouch {paused:?}\nwhile [ -e {paused:?} ]; do sleep 0.05; done\n"),
        );
        let pushing = self.work().command(["push", url, "main"]).stderr(Stdio::piped()).spawn().unwrap();
        eventually(DEADLINE, async || paused.exists().then_some(())).await;
        (pushing, paused)
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // A killed server leaves its hook socket, which for root is outside the data directory.
        let root = self.world.data().join("repositories");
        if let Ok(Some(id)) = surehook_capture::capture::storage::read_id(&root) {
            let _ = std::fs::remove_file(surehook_capture::repository::hook_socket::socket_path(&root, id));
        }
    }
}

#[track_caller]
pub(super) fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in:\n{text}");
}
