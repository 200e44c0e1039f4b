//! Chats and pagers get updates about dead letters, and no stale pages. A native receiver gets exactly the pages.

use serde_json::{Value, json};
use surehook_app::{deliveries, endpoints};
use surehook_test_app::{TestApp, view};
use surehook_testkit::pager::{Pager, ROUTING_KEY};
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::operations::{payloads, set_endpoint};

struct Site {
    test: TestApp,
    chat: Receiver,
    pager: Pager,
    native: Receiver,
}

impl Site {
    async fn new() -> Self {
        let test = TestApp::new().await;
        let chat = Receiver::accepting().await;
        let pager = Pager::start().await;
        let native = Receiver::accepting().await;
        test.add_endpoint("chat", &chat.url("/"), json!({ "alerts": true, "format": "slack" })).await;
        let options = json!({ "alerts": true, "format": "pagerduty", "secret": ROUTING_KEY });
        test.add_endpoint("pager", &pager.url(), options).await;
        test.add_endpoint("native", &native.url("/"), json!({ "alerts": true })).await;
        Self { test, chat, pager, native }
    }

    async fn check(&self) {
        self.test.check_health().await;
        self.test.send_alerts().await;
    }

    fn chat_texts(&self) -> Vec<String> {
        payloads(&self.chat.requests()).iter().map(|body| body["text"].as_str().unwrap().to_owned()).collect()
    }

    /// Opens a page in one shared lane. Each has its own cause, so it waits for no other.
    async fn set_causes(&self, causes: &[&str]) {
        let members = Vec::from_iter(causes.iter().map(|cause| json!({ "id": cause, "name": cause, "cause": cause })));
        let sql = format!(
            "INSERT INTO alerts (kind, subject, name, details, cause, members)
             VALUES ('ref_locked', 'app', 'app', 'locked', 'unspecified', '{}')
                 ON CONFLICT (kind, subject) WHERE resolved_at IS NULL DO UPDATE SET members = excluded.members",
            Value::from(members)
        );
        self.test.execute(&sql).await;
        self.test.send_alerts().await;
    }
}

#[tokio::test]
async fn the_dead_letter_of_a_failing_push_updates_its_page() {
    let site = Site::new().await;
    let test = &site.test;
    let unordered = Pager::start().await;
    let options = json!({ "alerts": true, "format": "pagerduty", "secret": ROUTING_KEY, "ordered": false });
    test.add_endpoint("unordered", &unordered.url(), options).await;
    let ci = Receiver::start(|_| MockResponse::status(500)).await;
    test.create_repository("app").await;
    test.add_endpoint("ci", &ci.url("/"), json!({ "repository": "app", "max_attempts": 1000 })).await;
    let _worker = test.start_worker();
    let work = test.checkout("app").await;
    let commit = work.commit("file", "1").await;
    test.push(&work, "HEAD:main").await;
    test.until("EXISTS (SELECT FROM outbox_attempts)").await;
    test.execute("UPDATE outbox_attempts SET started_at = started_at - interval '2 minutes'").await;
    site.check().await;

    set_endpoint(test, "ci", json!({ "max_attempts": 1, "url": ci.url("/again") })).await;
    test.until("EXISTS (SELECT FROM outbox_dlq)").await;
    test.execute("UPDATE alert_pages SET opened_at = opened_at - interval '5 minutes'").await;
    for _ in 0..2 {
        site.check().await;
    }
    test.drained().await;

    let delivery_id = ci.requests()[0].header("x-webhook-id").unwrap().to_owned();
    let [page, update] = <[String; 2]>::try_from(site.chat_texts()).unwrap();
    assert!(page.starts_with("Webhooks are failing") && update.starts_with("Webhooks could not be"), "{update}");
    for text in [page, update] {
        assert!(text.contains(&commit[..7]) && text.contains("HTTP 500"), "{text}");
        assert!(text.contains(&format!("surehook delivery explain {delivery_id:.8}")), "{text}");
        assert!(text.contains("surehook dlq replay --endpoint ci"), "{text}");
    }
    let triggers = site.pager.incident("surehook:").triggers;
    let [first, second] = <[Value; 2]>::try_from(triggers).unwrap();
    assert_eq!(first["dedup_key"], second["dedup_key"]);
    assert_eq!(second["payload"]["class"], "dead_letters");
    assert_eq!(site.native.requests().len(), 1);
    assert_eq!(unordered.incident("surehook:").triggers.len(), 1);
}

#[tokio::test]
async fn a_repaired_chat_or_pager_gets_the_open_pages_and_the_number_of_the_others() {
    let site = Site::new().await;
    let test = &site.test;
    let _worker = test.start_worker();
    site.set_causes(&["missing"]).await;
    test.drained().await;

    for name in ["chat", "pager", "native"] {
        endpoints::pause(&test.app, name, "out of order").await.unwrap();
    }
    site.check().await;
    // The page that has arrived resolves, one stays open, and two come and go behind those.
    site.set_causes(&["corrupt"]).await;
    for brief in ["stalled", "replaced"] {
        site.set_causes(&["corrupt", brief]).await;
        test.execute(&format!(
            "UPDATE alerts SET members = members - 1 WHERE kind = 'ref_locked' AND members -> 1 ->> 'id' = '{brief}'"
        ))
        .await;
        test.send_alerts().await;
    }
    for name in ["chat", "pager", "native"] {
        endpoints::resume(&test.app, name).await.unwrap();
    }
    test.drained().await;
    site.check().await;
    test.drained().await;

    let texts = site.chat_texts();
    let titles = Vec::from_iter(texts.iter().map(|text| text.lines().next().unwrap()));
    let of_locks = Vec::from_iter(titles.iter().filter(|title| title.contains("lock file")));
    assert_eq!(of_locks.len(), 3, "{titles:#?}");
    assert!(of_locks[1].ends_with("(corrupt)") && of_locks[2].starts_with("Resolved"), "{titles:#?}");
    let counts = Vec::from_iter(titles.iter().filter(|title| title.ends_with("missed 2 alerts that came and went")));
    assert_eq!(counts.len(), 2, "one for the chat, and one for the pager: {titles:#?}");

    let locks = site.pager.incident("surehook:ref_locked");
    assert_eq!((locks.triggers.len(), locks.resolves), (2, 3));
    let actions = payloads(&site.pager.receiver.requests());
    for outage in site.pager.incident("surehook:alert_endpoint_failing").triggers {
        let last = actions.iter().rfind(|action| action["dedup_key"] == outage["dedup_key"]).unwrap();
        assert_eq!(last["event_action"], "resolve");
    }
    let counts = actions.iter().filter_map(|action| action["payload"]["summary"].as_str());
    let counts = Vec::from_iter(counts.filter(|summary| summary.ends_with("came and went")));
    assert!(matches!(counts[..], [only] if only.starts_with("Endpoint pager")), "{counts:?}");
    let bodies = payloads(&site.native.requests());
    assert_eq!(bodies.iter().filter(|body| body["kind"] == "ref_locked").count(), 7);

    let sql = "SELECT delivery_id FROM outbox_status WHERE status = 'skipped' LIMIT 1";
    let skipped = test.sql.query_one(sql, &[]).await.unwrap().get(0);
    let explanation = view(Box::pin(deliveries::explain(&test.app, skipped)).await.unwrap()).to_string();
    assert!(explanation.contains("Skipped, because its alert was resolved"), "{explanation}");
}
