//! An installation together with a mock forge, and short forms of the steps that their tests repeat.

use std::cell::RefCell;
use std::collections::HashSet;
use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::repositories::lifecycle;
use surehook_app::{AppError, forges};
use surehook_testkit::forge::{Dialect, MockForge, TOKEN};

use crate::{TestApp, TestListener, request, view};

const PASS_TIME: &str = include_str!("pass_time.sql");

/// An installation and a forge. A method without a connection's name refers to the connection `acme`.
pub struct ForgeSite {
    /// The installation.
    pub test: TestApp,
    /// The forge.
    pub mock: MockForge,
    dialect: Dialect,
    seen_events: RefCell<HashSet<String>>,
}

impl ForgeSite {
    /// Starts a forge without repositories, and adds no connection.
    pub async fn new(test: TestApp, dialect: Dialect) -> Self {
        let mock = MockForge::start(dialect).await;
        // Most tests run the polls of many minutes at once.
        mock.set_git_operations_max(usize::MAX);
        Self { test, mock, dialect, seen_events: RefCell::default() }
    }

    /// Lets time pass for the forge and for the connection's schedule, and runs what is then due within the budget.
    pub async fn pass_time(&self, seconds: u64) {
        self.mock.pass_time(Duration::from_secs(seconds));
        self.test.execute(&PASS_TIME.replace(":seconds", &seconds.to_string())).await;
        self.test.run_due_polls().await;
    }

    /// Creates a repository in the forge with one commit and these tags, and returns its id.
    pub fn create(&self, name: &str, tags: &[&str]) -> i64 {
        let id = self.mock.create(name);
        self.mock.commit(name, "main");
        for tag in tags {
            self.mock.git(name, ["tag", tag, "main"]);
        }
        id
    }

    /// Copies all refs in the forge, as an import or `git push --mirror` does.
    pub fn copy_refs(&self, from: &str, to: &str) {
        let source = self.mock.path(from);
        self.mock.git(to, ["fetch", "--quiet", source.to_str().expect("a UTF-8 path"), "refs/*:refs/*"]);
    }

    /// Adds a connection. `settings` overrides the API's request for a connection `acme` to the organization `acme`.
    pub async fn try_connect(&self, settings: Value) -> Result<Value, AppError> {
        self.test.add_forge(&self.mock, self.connection(settings)).await
    }

    /// Like [`Self::connect`], but leaves the first fetches pending. They are the most expensive part of a set-up.
    pub async fn connect_without_fetching(&self, settings: Value) -> Value {
        let mut add = self.connection(settings);
        add["url"] = self.mock.url().into();
        add["token"] = TOKEN.into();
        view(Box::pin(forges::add(&self.test.app, request(add))).await.expect("the connection is added").value)
    }

    fn connection(&self, settings: Value) -> Value {
        let mut add = json!({ "name": "acme", "kind": self.dialect.name(), "org": "acme" });
        for (key, value) in settings.as_object().expect("the settings are an object") {
            add[key] = value.clone();
        }
        add
    }

    /// Like [`Self::try_connect`], but must succeed.
    pub async fn connect(&self, settings: Value) -> Value {
        self.try_connect(settings).await.expect("the connection is added")
    }

    /// The connection's view.
    pub async fn show(&self) -> Value {
        view(forges::show(&self.test.app, "acme").await.expect("the connection exists"))
    }

    /// Changes the connection.
    pub async fn update(&self, changes: Value) -> Value {
        self.test.update_forge("acme", changes).await.expect("the connection is changed")
    }

    /// Lists the connection now.
    pub async fn sync(&self) -> Value {
        self.test.sync_forge("acme", json!({})).await.expect("the listing succeeds")
    }

    /// Polls a repository now.
    pub async fn fetch(&self, name: &str) {
        self.test.fetch_remote(name).await.expect("the poll succeeds");
    }

    /// Adds a commit to `main` in the forge, and polls the repository.
    pub async fn push(&self, name: &str) {
        self.mock.commit(name, "main");
        self.fetch(name).await;
    }

    /// Confirms a repository's deletion.
    pub async fn confirm(&self, name: &str) -> Value {
        view(Box::pin(lifecycle::confirm(&self.test.app, name, request(json!({})))).await.expect("it is confirmed"))
    }

    /// Sends a repository's held refs, and returns the number of events.
    pub async fn send_held_refs(&self, name: &str) -> usize {
        let send = request(json!({ "send": true }));
        Box::pin(lifecycle::confirm(&self.test.app, name, send)).await.expect("the refs are sent").events
    }

    /// Skips a repository's held refs, and returns their number.
    pub async fn skip_held_refs(&self, name: &str) -> u64 {
        let skip = request(json!({ "skip": true }));
        Box::pin(lifecycle::confirm(&self.test.app, name, skip)).await.expect("the refs are skipped").skipped_refs
    }

    /// Points the forge's webhook at a listener. `added` is the result of [`Self::connect`].
    pub fn set_hook(&self, listener: &TestListener, added: &Value) {
        let url = format!("{}/-/hooks/{}", listener.url, added["connection_id"].as_str().expect("an id"));
        self.mock.set_hook(&url, added["hook_secret"].as_str().expect("a secret"));
    }

    /// The push events since the last call, sorted, as `REPOSITORY created|updated|forced|deleted REF`.
    pub async fn events(&self) -> Vec<String> {
        let sql = "SELECT payload FROM outbox_events WHERE event_type = 'RepositoryPushed'";
        let mut events = Vec::new();
        for row in self.test.sql.query(sql, &[]).await.expect("the query succeeds") {
            let event: Value = serde_json::from_slice(row.get(0)).expect("a JSON payload");
            if self.seen_events.borrow_mut().insert(event["event_id"].to_string()) {
                events.push(describe(&event));
            }
        }
        events.sort();
        events
    }

    /// Asserts that [`Self::events`] is empty.
    pub async fn assert_no_events(&self) {
        assert_eq!(self.events().await, Vec::<String>::new());
    }
}

fn describe(event: &Value) -> String {
    let repository = event["repository"]["name"].as_str().expect("a repository");
    let change = ["created", "deleted", "forced"].into_iter().find(|flag| event[*flag] == true).unwrap_or("updated");
    let short_ref = event["ref"].as_str().and_then(|name| name.rsplit('/').next()).expect("a ref");
    format!("{repository} {change} {short_ref}")
}
