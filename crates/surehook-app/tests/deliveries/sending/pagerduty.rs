//! PagerDuty's retry rule, and the order of `trigger` and `resolve`.

use serde_json::json;
use surehook_app::deliveries::dead_letters;
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_outbox::WorkerHandle;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually};

use super::{FAST_RETRY_MS, add, attempts, delivery_of_attempt, enqueue, outcomes};
use crate::operations::{error_text, payloads};

const ROUTING_KEY: &str = "0123456789abcdef0123456789abcdef";

/// Starts a pager with these first responses and a worker, and raises the alert about a dead letter of the endpoint `ci`.
async fn page(app: &TestApp, statuses: &[u16]) -> (Receiver, WorkerHandle) {
    let pager =
        Receiver::with_responses(statuses.iter().copied().map(MockResponse::status), MockResponse::status(202)).await;
    let options =
        json!({ "alerts": true, "format": "pagerduty", "secret": ROUTING_KEY, "retry_max_delay_ms": FAST_RETRY_MS });
    app.add_endpoint("pager", &pager.url("/"), options).await;
    let ci = Receiver::start(|_| MockResponse::status(404)).await;
    add(app, "ci", &ci.url("/"), json!({ "max_attempts": 1 })).await;
    enqueue(app, "ci", "{}").await;
    let worker = app.start_worker();
    app.drained().await;
    app.send_alerts().await;
    (pager, worker)
}

#[tokio::test]
async fn page_is_retried_through_server_errors() {
    let app = TestApp::new().await;
    let (pager, _worker) = page(&app, &[500, 500, 500, 500, 500, 501, 429]).await;
    pager.wait_for(1).await;
    assert_eq!(outcomes(&app, "pager").await, [&["busy"; 7][..], &["success"]].concat());
}

#[tokio::test]
async fn an_invalid_page_is_not_retried() {
    let app = TestApp::new().await;
    let (_pager, _worker) = page(&app, &[400]).await;
    assert_eq!(attempts(&app, "pager", "ends", 1).await[0], "failed");
}

#[tokio::test]
async fn a_trigger_is_not_replayed_after_its_resolve() {
    let app = TestApp::new().await;
    let (pager, _worker) = page(&app, &[403; 5]).await;
    let trigger = delivery_of_attempt(&app, "pager", 5).await;
    dead_letters::dismiss(&app.app, delivery_of_attempt(&app, "ci", 1).await).await.unwrap();
    app.send_alerts().await;
    let key = payloads(&pager.requests())[0]["dedup_key"].clone();
    let is_resolve = |page: &serde_json::Value| page["dedup_key"] == key && page["event_action"] == "resolve";
    eventually(DEADLINE, async || payloads(&pager.requests()).iter().any(is_resolve).then_some(())).await;
    let error = error_text(replay::one(&app.app, trigger, ReplayOptions::default()).await.unwrap_err());
    assert!(error.contains("newer") && error.contains("alert"), "{error}");
}
