//! Endpoint options that change the request or the meaning of its response.

use serde_json::json;
use surehook_test_app::{SECRET, TestApp};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_webhook::Secret;
use surehook_webhook::signature::x_signature;

use super::{FAST_RETRY_MS, add, enqueue, outcomes};
use crate::operations::{set_endpoint, try_set_endpoint};

#[tokio::test]
async fn accepted_statuses_count_as_delivered() {
    let app = TestApp::new().await;
    let receiver =
        Receiver::with_responses([301, 404, 410, 301].map(MockResponse::status), MockResponse::status(200)).await;
    let accepted = Vec::from_iter((300..=399).chain([410]));
    let options = json!({ "accept_statuses": accepted, "retry_max_delay_ms": FAST_RETRY_MS });
    add(&app, "ci", &receiver.url("/"), options).await;
    enqueue(&app, "ci", "1").await;
    enqueue(&app, "ci", "2").await;
    let _worker = app.start_worker();
    assert_eq!(outcomes(&app, "ci").await, ["success", "busy", "success"]);
    set_endpoint(&app, "ci", json!({ "accept_statuses": [] })).await;
    enqueue(&app, "ci", "3").await;
    assert_eq!(outcomes(&app, "ci").await[3..], ["strike", "success"]);
}

#[tokio::test]
async fn a_404_is_transient_only_from_a_url_that_has_worked() {
    let app = TestApp::new().await;
    let responses = [404, 200, 404, 404, 200, 404, 404].map(MockResponse::status);
    let receiver = Receiver::with_responses(responses, MockResponse::status(200)).await;
    add(&app, "ci", &receiver.url("/"), json!({ "max_attempts": 1, "retry_max_delay_ms": FAST_RETRY_MS })).await;
    let mut expected = Vec::new();
    for (change, attempts) in [
        (json!({ "not_found": "auto" }), &["strike"][..]),
        (json!({ "not_found": "auto" }), &["success"]),
        (json!({ "url": receiver.url("/") }), &["busy", "busy", "success"]),
        (json!({ "not_found": "reject" }), &["strike"]),
        (json!({ "not_found": "auto", "url": receiver.url("/mistyped") }), &["strike"]),
    ] {
        set_endpoint(&app, "ci", change.clone()).await;
        enqueue(&app, "ci", "{}").await;
        expected.extend_from_slice(attempts);
        let worker = app.start_worker();
        assert_eq!(outcomes(&app, "ci").await, expected, "{change}");
        worker.stop().await;
    }
}

#[tokio::test]
async fn a_native_endpoint_can_have_a_signature_prefix_and_forge_headers() {
    let app = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    let options = json!({ "signature_prefix": "sha256=", "headers": { "X-GitHub-Event": "push" } });
    add(&app, "ci", &receiver.url("/"), options).await;
    let error = try_set_endpoint(&app, "ci", json!({ "signature_prefix": "sha1=" })).await.unwrap_err();
    assert!(error.contains("sha256="), "{error}");
    enqueue(&app, "ci", "{}").await;
    let _worker = app.start_worker();
    let request = &receiver.wait_for(1).await[0];
    let digest = x_signature(&Secret::parse(SECRET).unwrap(), b"{}");
    assert_eq!(request.header("x-signature").unwrap(), format!("sha256={digest}"));
    assert_eq!(request.header("x-github-event"), Some("push"));
}
