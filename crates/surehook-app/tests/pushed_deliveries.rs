//! The deliveries of pushes in a replay, in a backfill, and after their repository's deletion.

use serde_json::json;
use surehook_app::repositories::lifecycle;
use surehook_app::{PageRequest, endpoints, events};
use surehook_test_app::{SECRET, TestApp, request, view};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_webhook::signature::x_signature;
use surehook_webhook::{Secret, Secrets};

const DAY_MS: i64 = 86_400_000;

#[tokio::test]
async fn a_dead_letter_is_replayed_with_its_id_and_bytes() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    let receiver = Receiver::start(|_| MockResponse::status(500)).await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "app", "retry_max_delay_ms": 50 })).await;
    let work = test.checkout("app").await;
    work.commit("caf\u{e9} \u{1f680}/1.0", "text").await;
    test.push(&work, "HEAD:main").await;
    test.until("(SELECT count(*) FROM outbox_dlq WHERE state = 'dead') = 1").await;
    receiver.respond_to_all(MockResponse::status(200));
    test.replay_many(json!({ "filter": { "all": true } })).await;
    test.until("(SELECT count(*) FROM outbox_dlq WHERE state = 'delivered') = 1").await;
    let requests = receiver.requests();
    assert_eq!(requests.len(), 6);
    let secrets = Secrets::from(Secret::parse(SECRET).unwrap());
    for request in &requests {
        assert_eq!(request.body, requests[0].body);
        assert_eq!(request.header("x-webhook-id"), requests[0].header("x-webhook-id"));
        assert_eq!(request.header("x-signature"), Some(x_signature(&secrets.primary, &request.body).as_str()));
        assert_eq!(request.header("content-type"), Some("application/json"));
    }
    test.drained().await;
    assert_eq!(receiver.requests().len(), 6, "once");
}

#[tokio::test]
async fn backfilled_pushes_arrive_before_new_pushes() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    let receiver = Receiver::with_responses([], MockResponse::status(200)).await;
    let work = test.checkout("app").await;
    let mut heads = Vec::new();
    for n in 0..3 {
        work.commit("file", &n.to_string()).await;
        test.push(&work, "HEAD:main").await;
        heads.push(work.ok(["rev-parse", "HEAD"]).await.trim().to_owned());
    }
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "app", "backfill_since": DAY_MS })).await;
    work.commit("file", "later").await;
    test.push(&work, "HEAD:main").await;
    heads.push(work.ok(["rev-parse", "HEAD"]).await.trim().to_owned());
    test.run_jobs().await;
    let requests = receiver.wait_for(4).await;
    test.drained().await;
    let delivered: Vec<String> = requests
        .iter()
        .map(|request| {
            serde_json::from_slice::<serde_json::Value>(&request.body).unwrap()["after"].as_str().unwrap().to_owned()
        })
        .collect();
    assert_eq!(delivered, heads);
    assert_eq!(receiver.requests().len(), 4);
}

/// The repository's events also stay readable.
#[tokio::test]
async fn pending_deliveries_survive_repository_deletion() {
    let test = TestApp::new().await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    let receiver = Receiver::start(|_| MockResponse::status(503)).await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "app", "retry_max_delay_ms": 100 })).await;
    let work = test.checkout("app").await;
    for n in 0..3 {
        work.commit("file", &n.to_string()).await;
        test.push(&work, "HEAD:main").await;
    }
    receiver.wait_for(1).await;
    lifecycle::delete(&test.app, "app", request(json!({}))).await.unwrap();
    receiver.respond_to_all(MockResponse::status(200));
    test.drained().await;
    assert_eq!(test.count("SELECT count(*) FROM outbox_status WHERE status = 'published'").await, 3);
    let events =
        events::list(&test.app, request(json!({ "repository": "app" })), PageRequest::first(10)).await.unwrap();
    assert_eq!(events.items.len(), 3);
    assert_eq!(view(endpoints::remove(&test.app, "ci").await.unwrap())["cancelled"], 0);
}
