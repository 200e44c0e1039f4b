//! Formats, filters and templates, tested with real pushes.

mod backfill;
mod filters;
mod forges;
mod mistakes;
mod native;
mod owners;
mod scopes;
mod selections;
mod templates;

use std::cell::OnceCell;

use serde_json::{Value, json};
use surehook_capture::payload::facts::Limits;
use surehook_outbox::WorkerHandle;
use surehook_test_app::TestApp;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{Receiver, Request};
use surehook_testkit::{DEADLINE, try_eventually};

use crate::operations::{error_text, payloads, try_set_endpoint, warnings};

const REPOSITORY: &str = "team/app";

/// An installation with one repository, and a receiver on which each endpoint has the path `/NAME`.
struct Site {
    /// Started by the first wait for deliveries.
    worker: OnceCell<WorkerHandle>,
    app: TestApp,
    receiver: Receiver,
}

impl Site {
    async fn new() -> Self {
        let app = TestApp::new().await;
        app.create_repository(REPOSITORY).await;
        Self { worker: OnceCell::new(), app, receiver: Receiver::accepting().await }
    }

    async fn checkout(&self) -> Checkout<'_> {
        self.app.checkout(REPOSITORY).await
    }

    /// Adds an endpoint and returns its warnings, one per line.
    async fn add(&self, name: &str, options: Value) -> String {
        self.try_add(name, &self.receiver.url(&format!("/{name}")), options).await.unwrap()
    }

    async fn try_add(&self, name: &str, url: &str, mut options: Value) -> Result<String, String> {
        let has_scope =
            ["repository", "repositories", "aggregate_id", "alerts"].iter().any(|key| options.get(key).is_some());
        if !has_scope {
            options["repository"] = json!(REPOSITORY);
        }
        let added = self.app.try_add_endpoint(name, url, options).await.map_err(error_text)?;
        Ok(warnings(&added).join("\n"))
    }

    /// Changes an endpoint and returns its warnings, one per line.
    async fn set(&self, name: &str, settings: Value) -> String {
        self.try_set(name, settings).await.unwrap()
    }

    async fn try_set(&self, name: &str, settings: Value) -> Result<String, String> {
        let saved = try_set_endpoint(&self.app, name, settings).await?;
        Ok(warnings(&saved).join("\n"))
    }

    /// Runs jobs and delivers until an SQL condition is true.
    async fn deliver_until(&self, condition: &str) {
        self.worker.get_or_init(|| self.app.start_worker());
        let sql = format!("SELECT count(*) WHERE {condition}");
        let met = try_eventually(DEADLINE, async || {
            self.app.run_jobs().await;
            (self.app.count(&sql).await == 1).then_some(())
        });
        assert!(met.await.is_some(), "this condition did not come true: {condition}");
    }

    /// Waits until this many events exist and everything is delivered.
    async fn settled(&self, events: usize) {
        let condition = format!(
            "(SELECT count(*) FROM outbox_events WHERE event_type <> 'surehook.alert') = {events}
                AND NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL OR held_since IS NOT NULL)
                AND NOT EXISTS (SELECT FROM outbox_jobs WHERE state = 'running')"
        );
        self.deliver_until(&condition).await;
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

    fn header(&self, name: &str, header: &str) -> Vec<String> {
        self.requests(name).iter().map(|request| request.header(header).unwrap().to_owned()).collect()
    }

    async fn push(&self, work: &Checkout<'_>, refspec: &str) {
        self.app.push(work, refspec).await;
    }

    /// Commits a file and pushes `main`. Returns the commit.
    async fn push_file(&self, work: &Checkout<'_>, file: &str) -> String {
        let commit = work.commit(file, file).await;
        self.push(work, "main").await;
        commit
    }

    /// Pushes an empty commit with this message to `main`. Returns the commit.
    async fn push_message(&self, work: &Checkout<'_>, message: &str) -> String {
        work.ok(["commit", "--quiet", "--allow-empty", "--message", message]).await;
        self.push(work, "main").await;
        work.ok(["rev-parse", "HEAD"]).await
    }

    /// Pushes one commit to `main` that adds more files under `bulk/` than a payload lists.
    async fn push_too_many_files(&self, work: &Checkout<'_>) -> String {
        std::fs::create_dir(work.path().join("bulk")).unwrap();
        for number in 0..=Limits::default().files_per_commit_max {
            std::fs::write(work.path().join(format!("bulk/{number}")), "").unwrap();
        }
        work.ok(["add", "bulk"]).await;
        self.push_message(work, "Add many files").await
    }
}
