//! The parts of routing that need a process. The other tests of routing are in the crate `surehook-app`.

mod filters;
mod flags;
mod native;
mod templates;

use serde_json::Value;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{Receiver, Request};

use crate::world::{Running, SECRET, World, payloads};

const REPOSITORY: &str = "team/app";

/// A server with one repository, and a receiver on which each endpoint has the path `/NAME`.
struct Site {
    server: Running,
    world: World,
    receiver: Receiver,
    push_url: String,
}

impl Site {
    async fn new() -> Self {
        let world = World::new().await;
        let server = world.serve();
        let push_url = world.repository(&server, REPOSITORY);
        Self { server, world, receiver: Receiver::accepting().await, push_url }
    }

    async fn checkout(&self) -> Checkout<'_> {
        self.world.checkout(&self.push_url).await
    }

    /// Adds an endpoint and returns its warnings.
    fn add(&self, name: &str, options: &[&str]) -> String {
        self.try_add(name, &self.receiver.url(&format!("/{name}")), options).unwrap()
    }

    fn try_add(&self, name: &str, url: &str, options: &[&str]) -> Result<String, String> {
        let add = ["endpoint", "add", name, "--url", url, "--secret", SECRET, "--allow-private"];
        let has_scope = options.iter().any(|option| ["--repo", "--aggregate", "--alerts"].contains(option));
        let scope: &[&str] = if has_scope { &[] } else { &["--repo", REPOSITORY] };
        stderr(&self.world, &[&add, scope, options].concat())
    }

    /// Waits until this many events exist and everything is delivered.
    async fn settled(&self, events: usize) {
        let sql = format!(
            "SELECT count(*) WHERE (SELECT count(*) FROM outbox_events WHERE event_type <> 'surehook.alert') = {events}
                AND NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL OR held_since IS NOT NULL)
                AND NOT EXISTS (SELECT FROM outbox_jobs WHERE state = 'running')"
        );
        self.world.until(&format!("the delivery of {events} events"), &sql).await;
    }

    fn requests(&self, name: &str) -> Vec<Request> {
        let mut requests = self.receiver.requests();
        requests.retain(|request| request.path.split(['/', '?']).nth(1) == Some(name));
        requests
    }

    fn bodies(&self, name: &str) -> Vec<Value> {
        payloads(&self.requests(name))
    }

    /// A string field of each body that the endpoint received.
    fn field(&self, name: &str, field: &str) -> Vec<String> {
        self.bodies(name).iter().map(|body| body[field].as_str().unwrap().to_owned()).collect()
    }
}

/// Runs a command and returns its standard error, as `Err` if it failed.
fn stderr(world: &World, arguments: &[&str]) -> Result<String, String> {
    let output = world.command(&world.database_url, arguments).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    if output.status.success() { Ok(stderr) } else { Err(stderr) }
}

async fn push(work: &Checkout<'_>, refspec: &str) {
    work.ok(["push", "--quiet", "origin", refspec]).await;
}

/// Commits a file and pushes `main`. Returns the commit.
async fn push_file(work: &Checkout<'_>, file: &str) -> String {
    let commit = work.commit(file, file).await;
    push(work, "main").await;
    commit
}

/// Pushes an empty commit with this message to `main`. Returns the commit.
async fn push_message(work: &Checkout<'_>, message: &str) -> String {
    work.ok(["commit", "--quiet", "--allow-empty", "--message", message]).await;
    push(work, "main").await;
    work.ok(["rev-parse", "HEAD"]).await
}
