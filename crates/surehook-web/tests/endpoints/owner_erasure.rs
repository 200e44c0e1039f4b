//! Two customers lead random lives, and one is erased. `pg_dump` decides what is left.
//! A Git organization has the erased customer's name, and a new customer takes it.

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use surehook_app::endpoints::probe::{self, TestSubject};
use surehook_app::jobs::{self, JobState};
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually, postgres};

use crate::support::test_app;

/// One name begins with the other.
const ERASED: &str = "customer-4";
const KEPT: &str = "customer-42";
const STEPS: usize = 50;

struct Shop {
    test: TestApp,
    admin: String,
    /// Serves all endpoints. The team's quotes each payload, and a customer's quotes its own path.
    receiver: Receiver,
    seed: u64,
    draws: u64,
    /// Every text that surehook was given, with its owner.
    marks: Vec<(&'static str, String)>,
    /// The owners and names of the endpoints that are not removed.
    endpoints: Vec<(&'static str, String)>,
    tokens: Vec<(&'static str, String)>,
}

impl Shop {
    async fn new(seed: u64) -> Self {
        let test = test_app().await;
        let admin = test.token(json!({ "is_admin": true })).await;
        let receiver = Receiver::start(|request| {
            let is_team = request.path == "/team";
            let code = match request.text() {
                text if text.contains("reject") => 400,
                text if text.contains("leave") && !is_team => 410,
                _ => 200,
            };
            let body = if is_team { request.text() } else { &request.path };
            MockResponse::Status { code, headers: Vec::new(), body: body.into() }
        })
        .await;
        let team = json!({ "repository": "*", "event_types": ["order.*"], "max_attempts": 1 });
        test.add_endpoint("team", &receiver.url("/team"), team).await;
        Self { test, admin, receiver, seed, draws: 0, marks: Vec::new(), endpoints: Vec::new(), tokens: Vec::new() }
    }

    fn choose<T: Clone>(&mut self, choices: &[T]) -> T {
        self.draws += 1;
        let hash = Sha256::digest(format!("{} {}", self.seed, self.draws));
        choices[usize::from(hash[0]) % choices.len()].clone()
    }

    fn mark(&mut self, owner: &'static str, kind: &str) -> String {
        let text = format!("{kind}-{}-mark", self.marks.len());
        self.marks.push((owner, text.clone()));
        text
    }

    async fn call(&self, method: &str, route: &str, body: Option<Value>) -> Value {
        let response = self.test.call(&self.admin, method, &format!("/api/v1/{route}"), body.as_ref()).await;
        assert!(response.status < 300, "seed {}: {method} {route}: {response:?}", self.seed);
        response.json()
    }

    async fn add_endpoint(&mut self, owner: &'static str) {
        let mut settings = self.choose(&[
            json!({}),
            json!({ "event_types": ["order.paid"] }),
            json!({ "ordered": false }),
            json!({ "on_dead": "block" }),
            json!({ "body_template": r#"{"text": "{{ text }}"}"#, "event_types": ["order.paid", "user.seen"] }),
            json!({ "repositories": [format!("{owner}/*"), "news/*"], "event_types": ["order.*", "user.*"] }),
        ]);
        settings["owner"] = owner.into();
        settings["max_attempts"] = 1.into();
        let secret = format!("whsec_{:A>32}", self.marks.len());
        self.marks.push((owner, secret.clone()));
        settings["secret"] = secret.into();
        settings["headers"] = json!({ "X-Key": self.mark(owner, "header") });
        let path = format!("/{}", self.mark(owner, "path"));
        let name = format!("hook{}", self.draws);
        self.test.add_endpoint(&name, &self.receiver.url(&path), settings).await;
        self.endpoints.push((owner, name));
    }

    async fn add_token(&mut self, owner: &'static str) {
        let note = self.mark(owner, "note");
        self.tokens.push((owner, self.test.token(json!({ "owner": owner, "note": note })).await));
    }

    async fn publish(&mut self, owner: &'static str) {
        let outcome = self.choose(&["accept", "accept", "accept", "reject", "reject", "leave"]);
        let event = json!({
            "event_type": self.choose(&["order.paid", "order.packed", "user.seen"]),
            "aggregate_id": format!("{owner}/{}", self.choose(&[1, 2, 3])),
            "payload": { "text": format!("{outcome} {}", self.mark(owner, "payload")) },
        });
        self.call("POST", "events", Some(event)).await;
    }

    async fn take_step(&mut self) {
        let owner = self.choose(&[ERASED, KEPT]);
        let (of_endpoint, name) = self.choose(&self.endpoints.clone());
        match self.choose(&["publish", "publish", "publish", "publish", "replace", "pause", "catch up", "reject URL"]) {
            "publish" => self.publish(owner).await,
            "replace" => {
                self.call("DELETE", &format!("endpoints/{name}"), None).await;
                self.endpoints.retain(|(_, other)| *other != name);
                self.add_endpoint(of_endpoint).await;
            }
            "pause" => {
                let reason = self.mark(of_endpoint, "reason");
                self.call("POST", &format!("endpoints/{name}/pause"), Some(json!({ "reason": reason }))).await;
            }
            "catch up" => self.catch_up(&name).await,
            _ => {
                let url = format!("ftp://{}.invalid/", self.mark(owner, "host"));
                self.test.try_add_endpoint("rejected", &url, json!({ "owner": owner })).await.unwrap_err();
            }
        }
        self.settle().await;
    }

    async fn catch_up(&self, name: &str) {
        self.call("POST", &format!("endpoints/{name}/resume"), Some(json!({ "catch_up": true }))).await;
    }

    /// Waits until everything has been sent that can be.
    async fn settle(&self) {
        self.test.until("NOT EXISTS (SELECT FROM outbox_staged_events)").await;
        self.test.run_jobs().await;
        let is_idle = "NOT EXISTS (SELECT FROM outbox_lanes AS l JOIN endpoints AS e USING (endpoint_id)
                                    WHERE l.owner IS NOT NULL OR e.state = 'active' AND l.ready_at < 'infinity')";
        self.test.until(is_idle).await;
    }

    async fn push_to_organization(&self, repository: &str) {
        let name = format!("{ERASED}/{repository}");
        self.test.create_repository(&name).await;
        let work = self.test.checkout(&name).await;
        work.commit("file", "text").await;
        self.test.push(&work, "HEAD:refs/heads/main").await;
    }

    /// Leaves the team a dead letter of the erased customer, for which the purge must wait.
    async fn publish_dead_letter(&mut self) {
        let payload = json!({ "text": format!("reject {}", self.mark(ERASED, "payload")) });
        let event = json!({ "event_type": "order.paid", "aggregate_id": format!("{ERASED}/4"), "payload": payload });
        self.call("POST", "events", Some(event)).await;
        self.settle().await;
    }

    /// Registers a new customer with the erased name, as the guide does. Returns its token.
    async fn reuse_name(&self) -> String {
        let url = self.receiver.url("/namesake");
        self.test.add_endpoint("namesake", &url, json!({ "owner": ERASED })).await;
        let notices =
            json!({ "owner": ERASED, "event_types": ["surehook.endpoint.disabled"], "backfill_since": 3_600_000 });
        self.test.add_endpoint("namesake-notices", &url, notices).await;
        self.push_to_organization("later").await;
        probe::send(&self.test.app, "namesake", TestSubject::Latest, false).await.unwrap_err();

        let event = json!({ "event_type": "user.seen", "aggregate_id": format!("{ERASED}/1"), "payload": "own" });
        self.call("POST", "events", Some(event)).await;
        self.settle().await;
        let late = json!({ "owner": ERASED, "backfill_since": 3_600_000 });
        self.test.add_endpoint("namesake-late", &url, late).await;
        self.settle().await;
        self.test.token(json!({ "owner": ERASED })).await
    }

    async fn assert_namesake_has_only_its_own(&self, token: &str, old_delivery: &Value) {
        let seed = self.seed;
        let old_id = |field: &str| old_delivery[field].as_str().unwrap();
        let old_event = TestSubject::Event(old_id("event_id").parse().unwrap());
        probe::send(&self.test.app, "namesake", old_event, false).await.unwrap_err();
        let requests = self.receiver.requests().into_iter().filter(|request| request.path == "/namesake");
        assert_eq!(Vec::from_iter(requests.map(|request| request.text().to_owned())), [r#""own""#; 2], "seed {seed}");

        let get = async |route: &str| self.test.call(token, "GET", &format!("/api/v1/{route}"), None).await;
        for (route, own) in [("deliveries", 2), ("endpoints?removed=true", 3)] {
            assert_eq!(get(route).await.json()["items"].as_array().unwrap().len(), own, "seed {seed}: {route}");
        }
        for (kind, field) in [("deliveries", "delivery_id"), ("endpoints", "endpoint_id")] {
            let route = format!("{kind}/{}", old_id(field));
            assert_eq!(get(&route).await.status, 404, "seed {seed}: {route}");
            self.call("GET", &route, None).await;
        }
    }

    /// The marked texts of an owner that a dump contains, as text or as bytes.
    fn marks_in(&self, dump: &str, owner: &str) -> Vec<&str> {
        let own = self.marks.iter().filter(|(of, _)| *of == owner).map(|(_, text)| text.as_str());
        own.filter(|text| dump.contains(text) || dump.contains(&hex::encode(text))).collect()
    }

    fn dump(&self) -> String {
        postgres::dump(self.test.database_url(), &["--data-only"])
    }
}

async fn erase_one_of_two(seed: u64) {
    let mut shop = Shop::new(seed).await;
    let worker = shop.test.start_worker();
    for owner in [ERASED, KEPT, ERASED, KEPT] {
        shop.add_endpoint(owner).await;
        shop.add_token(owner).await;
    }
    shop.push_to_organization("earlier").await;
    for _ in 0..STEPS {
        shop.take_step().await;
    }
    shop.publish_dead_letter().await;
    let old_delivery = shop.call("GET", &format!("deliveries?owner={ERASED}"), None).await["items"][0].take();
    shop.test.check_health().await;
    shop.test.send_alerts().await;
    let before = shop.dump();
    assert!(shop.marks_in(&before, ERASED).iter().any(|text| text.starts_with("payload")), "seed {seed}");

    let erased = shop.call("DELETE", &format!("owners/{ERASED}"), None).await;
    shop.settle().await;
    let namesake = shop.reuse_name().await;
    shop.assert_namesake_has_only_its_own(&namesake, &old_delivery).await;
    assert_eq!(shop.test.count("SELECT count(*) FROM outbox_purges WHERE state = 'running'").await, 1, "seed {seed}");
    // The remaining endpoints now get the events that they await.
    shop.receiver.respond_to_all(MockResponse::status(200));
    shop.catch_up("team").await;
    for (_, name) in shop.endpoints.iter().filter(|(owner, _)| *owner == KEPT) {
        shop.catch_up(name).await;
    }
    shop.settle().await;
    let job_id = erased["purge"]["job_id"].as_str().unwrap().parse().unwrap();
    eventually(DEADLINE, async || {
        let job = jobs::advance(&shop.test.app, job_id).await.unwrap();
        assert_eq!(job.last_error, None, "seed {seed}");
        (job.state == JobState::Done).then_some(())
    })
    .await;
    worker.stop().await;
    shop.assert_namesake_has_only_its_own(&namesake, &old_delivery).await;
    let untouched_pushes = "SELECT count(*) FROM outbox_events WHERE event_type = 'RepositoryPushed' AND NOT is_erased
                               AND event_id NOT IN (SELECT event_id FROM outbox_deliveries)";
    assert_eq!(shop.test.count(untouched_pushes).await, 2, "seed {seed}");

    let after = shop.dump();
    assert_eq!(shop.marks_in(&after, ERASED), [""; 0], "seed {seed}");
    assert_eq!(shop.marks_in(&after, KEPT), shop.marks_in(&before, KEPT), "seed {seed}");
    // A response can quote a payload that has been erased.
    let lost = format!("SELECT count(*) FROM outbox_events WHERE payload = '' AND aggregate_id !~ '^{ERASED}/'");
    assert_eq!(shop.test.count(&lost).await, 0, "seed {seed}");
    for (owner, token) in &shop.tokens {
        let status = shop.test.call(token, "GET", "/api/v1/deliveries", None).await.status;
        assert_eq!(status, if *owner == ERASED { 401 } else { 200 }, "seed {seed}");
    }
}

#[tokio::test]
async fn a_dump_has_no_text_of_an_erased_customer_and_all_of_the_other() {
    erase_one_of_two(1).await;
}

#[tokio::test]
#[ignore = "slow: more seeds"]
async fn erasure_is_complete_after_other_lives() {
    for seed in 2..14 {
        erase_one_of_two(seed).await;
    }
}
