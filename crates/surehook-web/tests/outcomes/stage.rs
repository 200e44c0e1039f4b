//! An installation with the one endpoint `hook`. Its clock is stopped, and a worker runs only on request.

use jiff::Timestamp;
use serde_json::{Value, json};
use surehook_app::deployments::decide_due;
use surehook_test_app::TestApp;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually};
use uuid::Uuid;

use super::commands::{self, Actor};
use crate::browser::Browser;

const COMMIT_NAMES: [&str; 2] = ["A", "B"];
const UUID_LENGTH: usize = 36;

/// A worker has something to do now.
const IS_BUSY: &str = "
    SELECT count(*) FROM outbox_lanes AS l JOIN endpoints AS e USING (endpoint_id)
     WHERE l.owner IS NOT NULL
        OR e.state = 'active' AND l.ready_at <= now()";

/// On a busy machine, a worker may postpone a lane without an attempt. The stopped clock would never end that wait.
const END_POSTPONEMENTS: &str = "
    UPDATE outbox_lanes SET ready_at = now()
     WHERE owner IS NULL AND attempts = 0 AND ready_at > now() AND ready_at < 'infinity'
       AND NOT EXISTS (SELECT FROM deployments WHERE busy_until > now())";

/// The times of a decision about a deployment, and of an attempt, include real time, which the stopped clock lacks.
const IGNORE_REAL_TIME: &str = "
    CREATE FUNCTION test_clock.decide_now() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.decided_at := clock_timestamp(); RETURN NEW; END';
    CREATE TRIGGER decide_now BEFORE UPDATE ON deployments FOR EACH ROW
        WHEN (NEW.decided_at > clock_timestamp()) EXECUTE FUNCTION test_clock.decide_now();

    CREATE FUNCTION test_clock.start_now() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN NEW.started_at := now(); RETURN NEW; END';
    CREATE TRIGGER start_now BEFORE INSERT ON outbox_attempts FOR EACH ROW EXECUTE FUNCTION test_clock.start_now()";

/// The events that the endpoint gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Pushes,
    /// An application's events, whose payload resembles that of a push.
    Orders,
    Alerts,
}

pub(super) struct Stage<'a> {
    pub(super) test: &'a TestApp,
    pub(super) browser: Browser<'a>,
    pub(super) receiver: Receiver,
    pub(super) source: Source,
    pub(super) endpoint_id: String,
    pub(super) has_owner: bool,
    /// The delivery that the row is about, as the API first listed it.
    pub(super) subject: Value,
    /// The endpoint's other deliveries, oldest first.
    others: Vec<String>,
    admin_token: String,
    owner_token: String,
    checkout: Checkout<'a>,
    commits: Vec<String>,
    /// The number of this row's events.
    emitted: usize,
    /// The number of the requests of earlier rows.
    earlier_requests: usize,
}

impl<'a> Stage<'a> {
    pub(super) async fn new(test: &'a TestApp, source: Source, settings: Value) -> Self {
        test.execute(include_str!("../builds/simulated_ci/clock.sql")).await;
        test.execute(IGNORE_REAL_TIME).await;
        test.execute(include_str!("savepoint.sql")).await;

        let receiver = Receiver::accepting().await;
        let endpoint = test.add_endpoint("hook", &receiver.url("/"), settings).await;
        let checkout = test.checkout("app").await;
        let mut commits = Vec::new();
        for name in COMMIT_NAMES {
            commits.push(checkout.commit("file", name).await);
        }

        let stage = Self {
            test,
            browser: Browser::sign_in(test).await,
            receiver,
            source,
            endpoint_id: endpoint["endpoint_id"].as_str().unwrap().to_owned(),
            has_owner: endpoint["owner"].is_string(),
            subject: Value::Null,
            others: Vec::new(),
            admin_token: test.token(json!({ "is_admin": true })).await,
            owner_token: test.token(json!({ "owner": "acme", "manage": true, "event_types": ["order.*"] })).await,
            checkout,
            commits,
            emitted: 0,
            earlier_requests: 0,
        };
        Box::pin(test.start_deadline_check()).await;
        stage.save("empty").await;
        stage
    }

    /// Starts a row with an endpoint that has had no event.
    pub(super) async fn reset(&mut self) {
        self.restore("empty").await;
        self.receiver.respond_to_all(MockResponse::status(200));
        self.earlier_requests = self.receiver.requests().len();
        self.emitted = 0;
        self.subject = Value::Null;
        self.others.clear();

        if self.source == Source::Pushes {
            let path = self.test.repository_path("app");
            if path.exists() {
                std::fs::remove_dir_all(path).unwrap();
            }
            self.test.create_repository("app").await;
        }
    }

    pub(super) async fn save(&self, name: &str) {
        self.test.execute(&format!("CALL savepoints.save('{name}')")).await;
    }

    /// As a replica, the session runs no triggers and checks no foreign keys.
    pub(super) async fn restore(&self, name: &str) {
        let sql = format!("SET LOCAL session_replication_role = replica; CALL savepoints.restore('{name}')");
        self.test.execute(&sql).await;
    }

    pub(super) async fn advance(&self, seconds: u32) {
        self.test.execute(&format!("UPDATE test_clock.state SET elapsed = elapsed + interval '{seconds} s'")).await;
    }

    /// Causes the event that the row is about.
    pub(super) async fn emit_subject(&mut self) {
        self.emit().await;
        self.subject = self.deliveries().await.pop().unwrap();
    }

    /// Causes the next event of the same branch or order.
    pub(super) async fn emit(&mut self) {
        match self.source {
            Source::Pushes => {
                self.test.push(&self.checkout, &format!("{}:refs/heads/main", self.commits[self.emitted])).await;
            }
            Source::Orders => {
                let payload = json!({ "ref": "INV-2", "sequence": 4 + self.emitted });
                self.test.execute(&format!("SELECT outbox_enqueue('order.paid', 'acme/1', '{payload}')")).await;
            }
            Source::Alerts => Box::pin(self.cause_alert()).await,
        }
        self.emitted += 1;
    }

    /// Leaves a dead letter at another endpoint.
    async fn cause_alert(&self) {
        let failing = Receiver::with_responses([], MockResponse::status(400)).await;
        self.test.add_endpoint("shop", &failing.url("/"), json!({ "repository": "*", "max_attempts": 1 })).await;
        self.test.execute("SELECT outbox_enqueue('order.paid', 'acme/1', '{}')").await;
        self.settle().await;
        self.test.send_alerts().await;
    }

    /// Runs a worker and the decisions about deployments until neither has anything to do.
    pub(super) async fn settle(&self) {
        let test = self.test;
        let worker = test.start_worker();
        eventually(DEADLINE, async || {
            test.execute(END_POSTPONEMENTS).await;
            let was_idle = test.count(IS_BUSY).await == 0;
            Box::pin(decide_due(&test.database, test.storage.storage_id)).await.unwrap();
            test.execute(END_POSTPONEMENTS).await;
            let is_idle = test.count(IS_BUSY).await == 0;
            test.wake.wake();
            (was_idle && is_idle).then_some(())
        })
        .await;
        worker.stop().await;
    }

    /// Reports a status of the commit with this index.
    pub(super) async fn report(&self, commit: usize, state: &str, description: &str) {
        let token = self.test.token(json!({ "status": ["*"] })).await;
        let path = format!("/api/v3/repos/app/statuses/{}", self.commits[commit]);
        let body = json!({ "state": state, "context": "ci/test", "description": description });
        assert_eq!(self.test.call(&token, "POST", &path, Some(&body)).await.status, 201);
    }

    /// Performs a command that must be accepted.
    pub(super) async fn run(&self, actor: Actor, command: &str) {
        let response = commands::perform(self, actor, command).await.unwrap();
        assert!(response.is_accepted, "{command}: {}", response.text);
    }

    pub(super) async fn set(&self, settings: Value) {
        let (status, response) = self.call(Actor::Administrator, "PATCH", "endpoints/hook", Some(&settings)).await;
        assert_eq!(status, 200, "{response}");
    }

    pub(super) async fn call(&self, actor: Actor, method: &str, route: &str, body: Option<&Value>) -> (u16, Value) {
        let token = match actor {
            Actor::Administrator => &self.admin_token,
            Actor::Owner => &self.owner_token,
        };
        let response = self.test.call(token, method, &format!("/api/v1/{route}"), body).await;
        assert!(response.status < 500, "{route}: {response:?}");
        (response.status, response.json())
    }

    /// `None` if the API refuses.
    pub(super) async fn get(&self, actor: Actor, route: &str) -> Option<Value> {
        let (status, response) = self.call(actor, "GET", route, None).await;
        (status == 200).then_some(response)
    }

    /// Oldest first.
    async fn deliveries(&self) -> Vec<Value> {
        let page = self.get(Actor::Administrator, &format!("deliveries?endpoint={}", self.endpoint_id)).await.unwrap();
        page["items"].as_array().unwrap().iter().rev().cloned().collect()
    }

    /// The text of a field of the subject.
    pub(super) fn subject_field(&self, field: &str) -> &str {
        self.subject[field].as_str().unwrap_or_default()
    }

    /// Gives the deliveries that exist now a name. Those that an action adds have none.
    pub(super) async fn name_deliveries(&mut self) {
        for delivery in self.deliveries().await {
            let id = delivery["delivery_id"].as_str().unwrap().to_owned();
            if id != self.subject_field("delivery_id") && !self.others.contains(&id) {
                self.others.push(id);
            }
        }
    }

    /// The names that stand for ids, and those ids.
    pub(super) fn names(&self) -> Vec<(String, &str)> {
        let mut names = vec![
            ("THIS".to_owned(), self.subject_field("delivery_id")),
            ("EVENT".to_owned(), self.subject_field("event_id")),
            ("hook".to_owned(), self.endpoint_id.as_str()),
        ];
        for (index, id) in self.others.iter().enumerate() {
            names.push((format!("D{}", index + 1), id));
        }
        names.retain(|(_, id)| !id.is_empty());
        names
    }

    /// The requests of this row, each as its id and its commit.
    pub(super) fn received(&self) -> Vec<String> {
        let mut received = Vec::new();
        for request in &self.receiver.requests()[self.earlier_requests..] {
            let body: Value = serde_json::from_str(request.text()).unwrap();
            let id = request.header("x-webhook-id").unwrap();
            received.push(match body["after"].as_str() {
                Some(commit) => format!("{id} ({commit})"),
                None => id.to_owned(),
            });
        }
        received
    }

    /// Replaces everything that differs between two runs: ids, commits, ports and times.
    pub(super) fn normalize(&self, text: &str) -> String {
        let mut text = text.replace(&self.receiver.address().to_string(), "receiver");
        if let Some(checkout) = surehook_core::manual::root() {
            text = text.replace(&format!("{}/docs/", checkout.display()), "<checkout>/docs/");
        }
        for (name, id) in self.names() {
            text = text.replace(id, &name).replace(&id[..8], &name);
        }
        text = replace_ids(&text);
        for (name, commit) in COMMIT_NAMES.iter().zip(&self.commits) {
            for length in [commit.len(), 12, 7] {
                text = text.replace(&commit[..length], name);
            }
        }
        replace_times(&text)
    }
}

fn replace_ids(mut text: &str) -> String {
    let mut replaced = String::new();
    while let Some(character) = text.chars().next() {
        if text.get(..UUID_LENGTH).is_some_and(|start| Uuid::try_parse(start).is_ok()) {
            replaced += "<id>";
            text = &text[UUID_LENGTH..];
        } else {
            replaced.push(character);
            text = &text[character.len_utf8()..];
        }
    }
    replaced
}

/// Turns "2 s", "1 min 5 s" and a timestamp into "<time>".
fn replace_times(text: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    for word in text.split(' ') {
        let unit = word.trim_end_matches(|character: char| character.is_ascii_punctuation());
        let follows_number = words.last().is_some_and(|last| last.parse::<f64>().is_ok());
        if follows_number && ["ms", "s", "min", "h"].contains(&unit) {
            words.pop();
            words.pop_if(|last| last == "<time>");
            words.push(format!("<time>{}", &word[unit.len()..]));
        } else if unit.parse::<Timestamp>().is_ok() {
            words.push(format!("<time>{}", &word[unit.len()..]));
        } else {
            words.push(word.to_owned());
        }
    }
    words.join(" ")
}
