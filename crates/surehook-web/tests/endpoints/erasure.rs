//! An application removes a customer's endpoint, and erases the customer's data.

use serde_json::{Value, json};
use surehook_app::jobs::{self, JobState};
use surehook_test_app::{TestApp, TestResponse};
use surehook_testkit::postgres;
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::browser::Browser;
use crate::support::test_app;

/// The texts that a removal erases. In the database, each follows its owner's name.
const CREDENTIALS: &[&str] = &["Secret", "NextSecret", "-header", "-password", "-query", "-path"];
/// The texts that only a purge erases.
const HISTORY: &[&str] = &["-accepted", "-rejected", "-reply-header", "-paid", "-refused"];

/// An application with an admin token.
struct Application {
    test: TestApp,
    token: String,
}

impl Application {
    async fn new() -> Self {
        let test = test_app().await;
        let token = test.token(json!({ "is_admin": true })).await;
        Self { test, token }
    }

    /// Gives acme and globex each a delivered event and a dead letter, and sends one event to both.
    async fn with_customers() -> (Self, [Receiver; 2]) {
        let app = Self::new().await;
        let receivers = [app.add_customer("acme").await, app.add_customer("globex").await];
        app.publish("news/1", "for-everyone").await;
        let worker = app.test.start_worker();
        app.test.until("(SELECT count(*) FROM outbox_attempts WHERE ends IS NOT NULL) = 6").await;
        app.test.check_health().await;
        app.test.send_alerts().await;
        worker.stop().await;
        (app, receivers)
    }

    async fn add_customer(&self, owner: &'static str) -> Receiver {
        let receiver = Receiver::start(move |request| {
            let (code, body) = if request.text().contains("refused") { (500, "rejected") } else { (200, "accepted") };
            let headers = vec![("X-Reply".to_owned(), format!("{owner}-reply-header"))];
            MockResponse::Status { code, headers, body: format!("{owner}-{body}").into_bytes() }
        })
        .await;
        let url = format!("http://user:{owner}-password@{}/{owner}-path?key={owner}-query", receiver.address());
        let settings = json!({
            "owner": owner, "repositories": [format!("{owner}/*"), "news/*"], "max_attempts": 1,
            "secret": format!("whsec_{:A<32}", format!("{owner}Secret")),
            "secret_next": format!("whsec_{:A<32}", format!("{owner}NextSecret")),
            "headers": { "Authorization": format!("Bearer {owner}-header") },
        });
        self.test.add_endpoint(owner, &url, settings).await;
        self.publish(&format!("{owner}/1"), &format!("{owner}-paid")).await;
        self.publish(&format!("{owner}/2"), &format!("{owner}-refused")).await;
        receiver
    }

    async fn publish(&self, aggregate: &str, text: &str) {
        self.test.execute(&format!("SELECT outbox_publish('order.paid', '{aggregate}', '[\"{text}\"]')")).await;
    }

    async fn call(&self, method: &str, route: &str) -> TestResponse {
        let body = (method == "POST").then(|| json!({}));
        self.test.call(&self.token, method, &format!("/api/v1/{route}"), body.as_ref()).await
    }

    async fn ok(&self, method: &str, route: &str) -> Value {
        let response = self.call(method, route).await;
        assert_eq!(response.status, 200, "{method} {route}: {response:?}");
        response.json()
    }

    /// Runs the purge that a removal has started, and returns the finished job.
    async fn finish(&self, removed: &Value) -> Value {
        let id = removed["purge"]["job_id"].as_str().unwrap();
        loop {
            let job = jobs::advance(&self.test.app, id.parse().unwrap()).await.unwrap();
            assert_eq!(job.last_error, None);
            if job.state == JobState::Done {
                return self.ok("GET", &format!("jobs/{id}")).await;
            }
        }
    }

    async fn purge(&self, endpoint: &str) -> Value {
        self.finish(&self.ok("DELETE", &format!("endpoints/{endpoint}?purge=true")).await).await
    }

    fn dump(&self) -> Dump {
        Dump(postgres::dump(self.test.database_url(), &["--data-only"]))
    }
}

struct Dump(String);

impl Dump {
    fn has(&self, text: &str) -> bool {
        self.0.contains(text) || self.0.contains(&hex::encode(text))
    }

    /// Those of an owner's texts that are in the dump.
    fn texts_of(&self, owner: &str) -> Vec<&'static str> {
        CREDENTIALS.iter().chain(HISTORY).copied().filter(|text| self.has(&format!("{owner}{text}"))).collect()
    }
}

#[tokio::test]
async fn after_a_purge_a_dump_has_only_the_data_of_other_owners() {
    let (app, [acme, globex]) = Application::with_customers().await;
    let everything = [CREDENTIALS, HISTORY].concat();
    assert_eq!(app.dump().texts_of("acme"), everything);

    let removed = app.ok("DELETE", "endpoints/acme").await;
    assert_eq!(removed.get("purge"), None);
    app.publish("acme/3", "acme-unsent").await;
    let dump = app.dump();
    assert_eq!(dump.texts_of("acme"), HISTORY);
    assert!(dump.has("acme-unsent"));

    let removed = app.ok("DELETE", "endpoints/acme?purge=true").await;
    assert!(removed["purge"]["erases"].to_string().contains("payloads"), "{removed}");
    assert!(removed["purge"]["keeps"].to_string().contains("another owner"), "{removed}");
    let worker = app.test.start_worker();
    let job = app.finish(&removed).await;
    worker.stop().await;
    assert_eq!((&job["kind"], &job["items_done"]), (&json!("purge"), &json!(3)));
    assert_eq!(job["skipped"], json!({ "sent_to_another_owner": 1 }));

    let dump = app.dump();
    assert_eq!(dump.texts_of("acme"), [""; 0]);
    assert!(!dump.has("acme-unsent") && !dump.has(&format!("{}/", acme.address())));
    assert_eq!(dump.texts_of("globex"), everything);
    assert!(dump.has("for-everyone") && dump.has(&format!("{}/", globex.address())));
    let audited_hosts = "SELECT count(*) FROM audit_log WHERE details ? 'host' AND target =";
    assert_eq!(app.test.count(&format!("{audited_hosts} 'acme'")).await, 0);
    assert_eq!(app.test.count(&format!("{audited_hosts} 'globex'")).await, 1);

    // The last of the owners erases what they shared.
    assert_eq!(app.purge("globex").await["skipped"], json!({}));
    let dump = app.dump();
    assert_eq!(dump.texts_of("globex"), [""; 0]);
    assert!(!dump.has("for-everyone") && !dump.has("127.0.0.1"));
}

#[tokio::test]
async fn the_log_of_a_purged_endpoint_can_be_read_but_not_sent() {
    let (app, _receivers) = Application::with_customers().await;
    let log = async || {
        let page = app.ok("GET", "deliveries?owner=acme").await;
        let summary =
            |item: &Value| ["delivery_id", "event_id", "status"].map(|key| item[key].as_str().unwrap().to_owned());
        Vec::from_iter(page["items"].as_array().unwrap().iter().map(summary))
    };
    let before = log().await;
    let job = app.purge("acme").await;
    assert_eq!((before.len(), &log().await), (3, &before));

    let browser = Browser::sign_in(&app.test).await;
    let endpoint = job["endpoint_id"].as_str().unwrap();
    assert_eq!(app.ok("GET", &format!("endpoints/{endpoint}")).await["url"], "https://erased.invalid/");
    assert!(browser.page(&format!("/-/endpoints/{endpoint}")).await.contains("erased.invalid"));
    assert!(browser.page(&format!("/-/jobs/{}", job["job_id"].as_str().unwrap())).await.contains("Purge of acme"));
    for [delivery, event, _] in &before {
        app.ok("GET", &format!("deliveries/{delivery}")).await;
        app.ok("GET", &format!("deliveries/{delivery}/explanation")).await;
        app.ok("GET", &format!("events/{event}")).await;
        assert!(browser.page(&format!("/-/deliveries/{delivery}")).await.contains("order.paid"));
        assert!(app.call("GET", &format!("deliveries/{delivery}/request")).await.status < 500);
        assert_eq!(app.call("POST", &format!("deliveries/{delivery}/redeliver")).await.status, 409);
    }
    let letter = app.test.sql.query_one("SELECT delivery_id::text FROM outbox_dlq WHERE is_erased", &[]).await;
    let letter: String = letter.unwrap().get(0);
    app.ok("GET", &format!("dead-letters/{letter}")).await;
    assert_eq!(app.call("POST", &format!("dead-letters/{letter}/replay")).await.status, 409);

    // A backfill finds only the event that was kept.
    let receiver = Receiver::accepting().await;
    app.test.add_endpoint("acme", &receiver.url("/"), json!({ "repositories": ["acme/*", "news/*"] })).await;
    assert_eq!(app.test.backfill("acme", json!({ "since": 3_600_000 })).await["items_done"], 1);
}

#[tokio::test]
async fn a_purge_is_listed_cancelled_and_resumed_as_a_job() {
    let app = Application::new().await;
    let receiver = Receiver::accepting().await;
    app.test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "acme/*" })).await;
    let removed = app.ok("DELETE", "endpoints/ci?purge=true").await;
    let id = &removed["purge"]["job_id"];
    let job = format!("jobs/{}", id.as_str().unwrap());

    // Purges are listed only on request.
    assert_eq!(app.ok("GET", "jobs").await["items"], json!([]));
    assert_eq!(&app.ok("GET", "jobs?purges=true&state=running").await["items"][0]["job_id"], id);
    assert_eq!(app.call("POST", &format!("{job}/resume")).await.status, 409);
    assert_eq!(app.ok("POST", &format!("{job}/cancel")).await["state"], "cancelled");
    assert_eq!(app.ok("POST", &format!("{job}/resume")).await["state"], "running");

    app.test.execute("UPDATE outbox_purges SET state = 'failed', ended_at = now()").await;
    app.test.check_health().await;
    assert!(app.test.open_alerts().await.iter().any(|alert| alert["kind"] == "job_failed" && &alert["subject"] == id));
    assert_eq!(&app.ok("DELETE", "endpoints/ci?purge=true").await["purge"]["job_id"], id, "the same job continues");
    app.finish(&removed).await;
    assert_eq!(app.call("POST", &format!("{job}/cancel")).await.status, 409);
}

#[tokio::test]
async fn the_erasure_of_an_owner_refuses_mistakes_and_names_the_events_that_it_keeps() {
    let app = Application::new().await;
    let _receiver = app.add_customer("acme").await;
    assert_eq!(app.call("DELETE", "owners/acme*").await.status, 422);
    assert_eq!(app.call("DELETE", "owners/acme?dry_run=true").await.status, 400);
    assert_eq!(app.ok("GET", "endpoints/acme").await["state"], "active");

    let erased = app.ok("DELETE", "owners/acme").await;
    assert!(erased["warnings"].to_string().contains("outside acme/"), "{erased}");
    assert_eq!(app.ok("DELETE", "owners/acme").await["purge"]["job_id"], erased["purge"]["job_id"]);
}

#[tokio::test]
async fn a_purge_never_guesses_between_removed_endpoints_of_one_name() {
    let app = Application::new().await;
    let receiver = Receiver::accepting().await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        app.test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "acme/*" })).await;
        ids.push(app.ok("DELETE", "endpoints/ci").await["endpoint_id"].as_str().unwrap().to_owned());
    }
    let refused = app.call("DELETE", "endpoints/ci?purge=true").await;
    assert_eq!(refused.status, 409);
    assert!(refused.json().to_string().contains(&ids.join(", ")), "{refused:?}");
    assert_eq!(app.call("DELETE", "endpoints/other?purge=true").await.json()["code"], "unknown_name");
    assert_eq!(app.call("DELETE", "endpoints/ci?purge=perhaps").await.status / 100, 4);
    assert_eq!(app.test.count("SELECT count(*) FROM outbox_purges").await, 0);

    app.test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "acme/*" })).await;
    app.purge(&ids[1]).await;
    let has_host = "SELECT details ? 'host' FROM audit_log WHERE action = 'endpoint.create' ORDER BY occurred_at";
    let rows = app.test.sql.query(has_host, &[]).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.get::<_, bool>(0))), [true, false, true]);
    assert_eq!(app.ok("GET", "endpoints/ci").await["state"], "active");
}

#[tokio::test]
async fn a_purge_erases_pushes_and_their_renderings_and_later_pushes_are_sent() {
    let app = Application::new().await;
    let test = &app.test;
    let receiver = Receiver::accepting().await;
    test.create_repository("acme/app").await;
    let settings = json!({ "owner": "acme", "repository": "acme/*", "format": "github" });
    test.add_endpoint("acme", &receiver.url("/"), settings.clone()).await;
    let _worker = test.start_worker();
    let work = test.checkout("acme/app").await;
    work.commit("acme-file", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    receiver.wait_for(1).await;
    test.drained().await;
    assert!(app.dump().has("acme-file"));

    app.purge("acme").await;
    assert!(!app.dump().has("acme-file"));
    app.ok("GET", "events").await;
    app.ok("GET", "deliveries").await;
    assert_eq!(app.ok("GET", "repositories/acme%2Fapp/events").await["missing"], json!([{ "first": 1, "last": 1 }]));

    test.add_endpoint("acme", &receiver.url("/"), settings).await;
    let commit = work.commit("other-file", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    assert!(receiver.wait_for(2).await[1].text().contains(&commit));
}
