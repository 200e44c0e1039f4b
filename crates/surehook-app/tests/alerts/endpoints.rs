//! The health and the alerts of a failing endpoint, until it is corrected.

use serde_json::{Value, json};
use surehook_app::endpoints::{self, SavedEndpoint};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually};

async fn publish(test: &TestApp) {
    test.execute("SELECT outbox_enqueue_many(ARRAY['OrderPlaced'], ARRAY['order'], ARRAY['{}'::bytea])").await;
}

async fn update(test: &TestApp, changes: Value) -> SavedEndpoint {
    endpoints::update(&test.app, "ci", request(changes)).await.unwrap()
}

/// Waits until the only endpoint has this health, pending count and dead-letter count.
async fn wait_for_status(test: &TestApp, expected: Value) -> Value {
    eventually(DEADLINE, async || {
        let listed = view(&endpoints::list_matching(&test.app, Default::default()).await.unwrap()[0]);
        (json!([listed["health"], listed["pending"], listed["dead_letters"]]) == expected).then_some(listed)
    })
    .await
}

#[tokio::test]
async fn a_dead_letter_alerts_until_its_replay_reaches_the_corrected_url() {
    let test = TestApp::new().await;
    let fixed = Receiver::accepting().await;
    let broken = Receiver::start(|_| MockResponse::status(401)).await;
    let _worker = test.start_worker();
    test.add_endpoint("ci", &broken.url("/"), json!({ "repository": "*", "max_attempts": 1 })).await;
    wait_for_status(&test, json!(["new", 0, 0])).await;
    publish(&test).await;
    let failing = wait_for_status(&test, json!(["failing", 0, 1])).await;
    assert_eq!(failing["state"], "active");
    assert!(failing["last_error"].as_str().unwrap().contains(" 401"), "{failing}");
    test.send_alerts().await;
    assert_eq!(test.count("SELECT count(*) FROM alerts").await, 1);

    broken.respond_to_all(MockResponse::with_header(429, "retry-after", "600"));
    test.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
    test.until("(SELECT count(*) FROM outbox_attempts) = 2").await;
    wait_for_status(&test, json!(["failing", 1, 0])).await;
    let still_open = "SELECT count(*) FROM alerts WHERE resolved_at IS NULL AND details LIKE '%not delivered yet'";
    test.send_alerts().await;
    assert_eq!(test.count(still_open).await, 1);

    assert_eq!(update(&test, json!({ "max_attempts": 2 })).await.retried, 0);
    assert_eq!(update(&test, json!({ "url": fixed.url("/") })).await.retried, 1);
    fixed.wait_for(1).await;
    assert_eq!(wait_for_status(&test, json!(["healthy", 0, 0])).await["last_error"], Value::Null);
    test.send_alerts().await;
    assert_eq!(test.count("SELECT count(resolved_at) FROM alerts").await, 1);
    assert_eq!(test.count("SELECT count(*) FROM alerts").await, 1);
}

#[tokio::test]
async fn a_new_url_closes_the_circuit() {
    let test = TestApp::new().await;
    let broken = Receiver::start(|_| MockResponse::Reset).await;
    let _worker = test.start_worker();
    test.add_endpoint("ci", &broken.url("/"), json!({ "repository": "*", "retry_max_delay_ms": 10 })).await;
    publish(&test).await;
    test.until("(SELECT count(*) FROM outbox_windows WHERE circuit = 'open') = 1").await;
    // It never responds, so no probe can close the circuit.
    let silent = Receiver::start(|_| MockResponse::Hang).await;
    update(&test, json!({ "url": silent.url("/") })).await;
    test.until("(SELECT count(*) FROM outbox_windows WHERE circuit = 'closed') = 1").await;
    silent.wait_for(1).await;
}

#[tokio::test]
async fn alerts_name_the_deletion_that_blocks_a_lane() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(200)], MockResponse::status(400)).await;
    let _worker = test.start_worker();
    test.create_repository("acme/app").await;
    let options = json!({ "repository": "acme/*", "max_attempts": 1, "on_dead": "block" });
    test.add_endpoint("ci", &receiver.url("/"), options).await;
    let work = test.checkout("acme/app").await;
    work.commit("file", "1").await;
    for refspec in ["HEAD:refs/tags/v1", ":refs/tags/v1", "HEAD:refs/heads/main"] {
        test.push(&work, refspec).await;
    }
    test.until("EXISTS (SELECT FROM outbox_dlq)").await;
    test.execute("UPDATE outbox_deliveries SET created_at = created_at - interval '20 minutes'").await;
    test.send_alerts().await;
    let alerts = test.open_alerts().await;
    assert_eq!(Vec::from_iter(alerts.iter().map(|alert| &alert["kind"])), ["dead_letters", "oldest_pending"]);
    for alert in alerts {
        assert!(alert["details"].as_str().unwrap().ends_with("is the deletion of refs/tags/v1 in acme/app"), "{alert}");
    }
}
