//! Alerts reach PagerDuty and a native endpoint as one trigger and one resolve. A failed alert raises only one more.

use serde_json::{Value, json};
use surehook_app::deliveries::{dead_letters, replay};
use surehook_app::{PageRequest, alerts, endpoints};
use surehook_test_app::{TestApp, request};
use surehook_testkit::pager::{Pager, ROUTING_KEY, violations};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use surehook_testkit::{DEADLINE, eventually};

async fn add_pager(test: &TestApp, url: &str, mut options: Value) {
    options["alerts"] = true.into();
    options["format"] = "pagerduty".into();
    options["secret"] = ROUTING_KEY.into();
    test.add_endpoint("pager", url, options).await;
}

async fn paged(pager: &Pager, key: &str, triggers: usize, resolves: usize) -> Value {
    pager.wait_for(key, triggers, resolves).await.unwrap()
}

fn payload(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap()
}

fn bodies(requests: &[Request]) -> Vec<Value> {
    requests
        .iter()
        .map(|request| {
            assert_eq!(violations(request), Vec::<String>::new());
            payload(request)
        })
        .collect()
}

#[tokio::test]
async fn a_dead_letter_pages_and_its_replay_resolves() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    let ci = Receiver::start(|_| MockResponse::status(400)).await;
    // PagerDuty is busy at first: an alert is retried like everything else.
    let busy = MockResponse::with_header(429, "retry-after", "1");
    let pagerduty = Receiver::with_responses([busy], MockResponse::status(202)).await;
    let chat = Receiver::accepting().await;
    test.add_endpoint("ci", &ci.url("/"), json!({ "repository": "app", "max_attempts": 1 })).await;
    test.add_endpoint("everything", &chat.url("/all"), json!({ "repository": "*" })).await;
    add_pager(&test, &pagerduty.url("/v2/enqueue"), json!({})).await;
    test.add_endpoint("chat", &chat.url("/alerts"), json!({ "alerts": true })).await;

    let work = test.checkout("app").await;
    work.commit("file", "1").await;
    test.push(&work, "HEAD:main").await;
    test.until("EXISTS (SELECT FROM outbox_dlq)").await;
    test.send_alerts().await;
    let paged = bodies(&pagerduty.wait_for(2).await);
    assert_eq!(paged[0], paged[1], "a retry says the same");
    assert_eq!(paged[0]["routing_key"], ROUTING_KEY);
    assert_eq!(paged[0]["event_action"], "trigger");
    assert_eq!(paged[0]["payload"]["severity"], "error");
    assert!(
        paged[0]["payload"]["custom_details"]["details"]
            .as_str()
            .unwrap()
            .contains("endpoint ci has 1 dead letter (max_attempts)")
    );
    let shown = test.open_alerts().await;
    assert_eq!(shown[0]["kind"], "dead_letters");
    assert_eq!(
        test.count("SELECT count(*) FROM outbox_events WHERE encode(payload, 'escape') LIKE '%0123456789abcdef%'")
            .await,
        0
    );

    ci.respond_to_all(MockResponse::status(200));
    let dead = dead_letters::list(&test.app, request(json!({})), PageRequest::first(1)).await.unwrap();
    replay::one(&test.app, dead.items[0].delivery_id, request(json!({}))).await.unwrap();
    test.drained().await;
    test.send_alerts().await;
    let paged = bodies(&pagerduty.wait_for(3).await);
    assert_eq!(paged[2]["event_action"], "resolve");
    assert_eq!(paged[2]["dedup_key"], paged[0]["dedup_key"]);
    assert_eq!(paged[2]["routing_key"], ROUTING_KEY);
    assert_eq!(test.open_alerts().await, Vec::<Value>::new());
    let all = alerts::list(&test.app, request(json!({ "all": true })), PageRequest::first(10)).await.unwrap();
    assert_eq!(all.items.len(), 1);

    // The native endpoint gets the same alert, and the endpoint for all pushes gets none.
    let sent = eventually(DEADLINE, async || {
        let sent: Vec<Request> = chat.requests().into_iter().filter(|r| r.path == "/alerts").collect();
        (sent.len() >= 2).then_some(sent)
    })
    .await;
    let states: Vec<Value> = sent.iter().map(|request| payload(request)["state"].take()).collect();
    assert_eq!(states, ["open", "resolved"]);
    test.drained().await;
    let pushes: Vec<Request> = chat.requests().into_iter().filter(|r| r.path == "/all").collect();
    assert_eq!(pushes.len(), 1);
}

#[tokio::test]
async fn undeliverable_alerts_raise_only_one_further_alert() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    let ci = Receiver::start(|_| MockResponse::status(410)).await;
    let pagerduty = Receiver::start(|_| MockResponse::status(400)).await;
    test.add_endpoint("ci", &ci.url("/"), json!({ "repository": "app" })).await;
    add_pager(&test, &pagerduty.url("/v2/enqueue"), json!({ "max_attempts": 1 })).await;
    let work = test.checkout("app").await;
    work.commit("file", "1").await;
    test.push(&work, "HEAD:main").await;
    test.until("EXISTS (SELECT FROM endpoints WHERE state = 'paused')").await;
    // The alert becomes a dead letter, and so does the alert about that.
    for dead in 1..=2 {
        test.check_health().await;
        test.send_alerts().await;
        test.until(&format!("(SELECT count(*) FROM outbox_dlq WHERE event_type = 'surehook.alert') = {dead}")).await;
    }
    let seen = test.count("SELECT count(*) FROM outbox_events").await;
    test.check_health().await;
    test.send_alerts().await;
    test.send_alerts().await;
    assert_eq!(test.count("SELECT count(*) FROM outbox_events").await, seen);
    let open = test.open_alerts().await;
    let mut kinds = Vec::from_iter(open.iter().map(|alert| alert["kind"].as_str().unwrap()));
    kinds.sort_unstable();
    assert_eq!(kinds, ["alert_endpoint_failing", "endpoint_gone"]);
    endpoints::resume(&test.app, "ci").await.unwrap();
}

#[tokio::test]
async fn gone_endpoint_pages_until_it_is_resumed() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    let pager = Pager::start().await;
    add_pager(&test, &pager.url(), json!({})).await;
    let ci = Receiver::start(|_| MockResponse::status(410)).await;
    test.create_repository("app").await;
    test.add_endpoint("ci", &ci.url("/"), json!({ "repository": "app" })).await;
    let work = test.checkout("app").await;
    work.commit("file", "1").await;
    test.push(&work, "HEAD:main").await;
    test.until("EXISTS (SELECT FROM endpoints WHERE state = 'paused')").await;
    test.send_alerts().await;
    let page = paged(&pager, "surehook:endpoint_gone:", 1, 0).await;
    assert_eq!(page["payload"]["severity"], "error");
    ci.respond_to_all(MockResponse::status(200));
    endpoints::resume(&test.app, "ci").await.unwrap();
    test.send_alerts().await;
    paged(&pager, "surehook:endpoint_gone:", 1, 1).await;
}

#[tokio::test]
async fn alert_about_missing_workers_is_sent_by_the_next_worker() {
    let test = TestApp::new().await;
    let pager = Pager::start().await;
    add_pager(&test, &pager.url(), json!({})).await;
    let ci = Receiver::accepting().await;
    test.add_endpoint("ci", &ci.url("/"), json!({ "repository": "*" })).await;
    test.execute("SELECT outbox_enqueue('Happened', 'key', convert_to('{}', 'UTF8'))").await;
    test.execute("UPDATE outbox_lanes SET ready_at = now() - interval '1 minute'").await;
    test.send_alerts().await;
    assert_eq!(test.count("SELECT count(*) FROM outbox_events WHERE event_type = 'surehook.alert'").await, 1);
    let open = test.open_alerts().await;
    assert_eq!(open[0]["kind"], "workers_away", "{open:?}");

    let _worker = test.start_worker();
    test.drained().await;
    test.send_alerts().await;
    let page = paged(&pager, "surehook:workers_away:outbox", 1, 1).await;
    assert_eq!(page["payload"]["severity"], "critical");
    test.drained().await;
    assert_eq!(ci.requests().len(), 1);
}

#[tokio::test]
async fn a_dead_alert_is_replayed_only_if_the_pager_would_otherwise_be_wrong() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    let chat = Receiver::accepting().await;
    test.add_endpoint("chat", &chat.url("/"), json!({ "alerts": true, "max_attempts": 1 })).await;
    let check_after = async |sql: &str| {
        test.execute(sql).await;
        test.send_alerts().await;
        test.drained().await;
    };
    let open = |subject| format!("INSERT INTO alerts (kind, subject, details) VALUES ('ref_locked', '{subject}', '')");
    check_after(&open("shown")).await;
    chat.respond_to_all(MockResponse::status(403));
    check_after(&open("brief")).await;
    check_after(&format!("UPDATE alerts SET resolved_at = now(); {}", open("lasting"))).await;

    chat.respond_to_all(MockResponse::status(200));
    let before = chat.requests().len();
    for _ in 0..2 {
        check_after("UPDATE outbox_dlq SET failed_at = failed_at - interval '1 minute'").await;
    }
    let line = |body: Value| format!("{} {}", body["subject"], body["state"]).replace('"', "");
    let mut replayed = Vec::from_iter(chat.requests()[before..].iter().map(payload).map(line));
    replayed.sort();
    assert_eq!(replayed, ["lasting open", "shown resolved"]);
}
