//! A 409 response counts as delivered only if it can be about a duplicate.

use serde_json::json;
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, delivery_of_attempt, enqueue, fast_retries, outcomes};

async fn responding_with(statuses: &[u16]) -> Receiver {
    Receiver::with_responses(statuses.iter().copied().map(MockResponse::status), MockResponse::status(200)).await
}

#[tokio::test]
async fn a_409_is_retried_unless_the_delivery_may_have_arrived() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    let status = MockResponse::status;
    let body = br#"{"build":1,"same_body":true,"status":"seen"}"#.to_vec();
    for (name, responses, expected) in [
        ("busy", vec![status(409), status(409)], &["strike", "strike", "success"][..]),
        ("throttled", vec![status(429), status(409)], &["busy", "strike", "success"]),
        ("lost-response", vec![MockResponse::Close, status(409)], &["unanswered", "conflict"]),
        ("failed-late", vec![status(500), status(409)], &["strike", "conflict"]),
        ("marked", vec![MockResponse::with_header(409, "X-Webhook-Duplicate", "true")], &["conflict"]),
        ("old-receiver", vec![MockResponse::Status { code: 409, headers: Vec::new(), body }], &["conflict"]),
    ] {
        let receiver = Receiver::with_responses(responses, status(200)).await;
        add(&app, name, &receiver.url("/"), fast_retries()).await;
        enqueue(&app, name, "{}").await;
        assert_eq!(outcomes(&app, name).await, expected, "{name}");
    }
}

#[tokio::test]
async fn expired_lease_makes_409_count_as_delivered_until_the_first_success() {
    let app = TestApp::new().await;
    let receiver = responding_with(&[409, 409, 200, 409, 409]).await;
    add(&app, "ci", &receiver.url("/"), fast_retries()).await;
    for _ in 0..4 {
        enqueue(&app, "ci", "{}").await;
    }
    let abandon = "UPDATE outbox_lanes SET owner = gen_random_uuid(), leased_until = now(), ready_at = now()";
    app.sql.execute(abandon, &[]).await.unwrap();
    let _worker = app.start_worker();
    assert_eq!(outcomes(&app, "ci").await, ["conflict", "conflict", "success", "strike", "strike", "success"]);
}

#[tokio::test]
async fn replay_makes_409_count_as_delivered_unless_its_id_is_new() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    for (name, new_id, expected) in [("same", false, "conflict"), ("new", true, "strike")] {
        let receiver = responding_with(&[500, 409]).await;
        add(&app, name, &receiver.url("/"), json!({ "max_attempts": 1 })).await;
        enqueue(&app, name, "{}").await;
        let id = delivery_of_attempt(&app, name, 1).await;
        replay::one(&app.app, id, ReplayOptions { new_id, force: false }).await.unwrap();
        assert_eq!(outcomes(&app, name).await, ["strike", expected], "{name}");
    }
}
