//! Transient statuses, the adaptive timeout, and the causes of failures.

use serde_json::json;
use surehook_app::deliveries;
use surehook_app::endpoints::probe;
use surehook_test_app::{TestApp, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{FAST_RETRY_MS, add, attempts, delivery_of_attempt, enqueue, fast_retries, outcomes};
use crate::operations::{set_endpoint, show_endpoint};

#[tokio::test]
async fn request_timeouts_and_cdn_errors_are_transient() {
    let app = TestApp::new().await;
    let responses = [408, 520, 521, 522, 523, 524, 530].map(MockResponse::status);
    let receiver = Receiver::with_responses(responses, MockResponse::status(200)).await;
    add(&app, "ci", &receiver.url("/"), fast_retries()).await;
    enqueue(&app, "ci", "{}").await;
    let _worker = app.start_worker();
    assert_eq!(outcomes(&app, "ci").await, [&["busy"; 7][..], &["success"]].concat());
}

#[tokio::test]
async fn the_timeout_doubles_unless_it_was_set() {
    let app = TestApp::new().await;
    let receiver = Receiver::start(|_| MockResponse::Hang).await;
    add(&app, "adaptive", &receiver.url("/"), fast_retries()).await;
    add(&app, "fixed", &receiver.url("/"), json!({ "timeout_ms": 500, "retry_max_delay_ms": FAST_RETRY_MS })).await;
    // Lower than 10 s to keep the test short, but enough for a busy machine to send the request.
    app.sql.execute("UPDATE endpoints SET adaptive_timeout_ms = 3000", &[]).await.unwrap();
    enqueue(&app, "adaptive", "{}").await;
    enqueue(&app, "fixed", "{}").await;
    let _worker = app.start_worker();
    let raised = ["no response within 3s; timeout raised to 6s", "no response within 6s; timeout raised to 12s"];
    assert_eq!(attempts(&app, "adaptive", "error", 2).await[..2], raised);
    assert!(attempts(&app, "fixed", "error", 2).await[1].contains("within 500ms"));
    let id = delivery_of_attempt(&app, "adaptive", 1).await;
    let explained = view(deliveries::explain(&app.app, id).await.unwrap()).to_string();
    assert!(explained.contains("sent in full but timed out") && explained.contains("raised to"), "{explained}");
    for (settings, adaptive) in [
        (json!({ "timeout_ms": 10_000 }), false),
        (json!({ "max_attempts": 6 }), false),
        (json!({ "adaptive_timeout": true }), true),
    ] {
        assert_eq!(set_endpoint(&app, "fixed", settings).await["adaptive_timeout"], adaptive);
    }
}

#[tokio::test]
async fn a_prompt_retry_resets_the_timeout_unless_the_receiver_was_slow_recently() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    for (name, hours_since_slow, expected_ms) in [("recovered", 25, 10_000), ("slow", 1, 40_000)] {
        let receiver = Receiver::with_responses([MockResponse::Close], MockResponse::status(200)).await;
        add(&app, name, &receiver.url("/"), fast_retries()).await;
        let sql =
            "UPDATE endpoints SET adaptive_timeout_ms = 40000, slow_response_at = now() - make_interval(hours => $1)";
        app.sql.execute(sql, &[&hours_since_slow]).await.unwrap();
        enqueue(&app, name, "{}").await;
        app.drained().await;
        assert_eq!(show_endpoint(&app, name).await["current_timeout_ms"], expected_ms, "{name}");
    }
}

#[tokio::test]
async fn a_change_that_can_fix_a_failure_retries_waiting_deliveries() {
    let app = TestApp::new().await;
    // No worker runs, so nothing connects to this address.
    add(&app, "ci", "http://127.0.0.1:9/", json!({})).await;
    enqueue(&app, "ci", "{}").await;
    for (settings, retried) in [
        (json!({ "timeout_ms": 30_000 }), 1),
        (json!({ "adaptive_timeout": true }), 1),
        (json!({ "retry_max_delay_ms": 1_000 }), 1),
        (json!({ "conflict": "success" }), 1),
        (json!({ "accept_statuses": [404] }), 1),
        (json!({ "max_attempts": 9 }), 0),
        (json!({ "rate_max_per_s": 1 }), 0),
    ] {
        app.sql.execute("UPDATE outbox_lanes SET ready_at = now() + interval '1 hour'", &[]).await.unwrap();
        assert_eq!(set_endpoint(&app, "ci", settings.clone()).await["retried"], retried, "{settings}");
        assert_eq!(app.count("SELECT count(*) FROM outbox_lanes WHERE ready_at <= now()").await, retried);
    }
}

#[tokio::test]
async fn attempts_and_dead_letters_record_the_cause_of_a_failure() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    for (name, response, attempt_cause, letter_cause) in [
        ("hangs", MockResponse::Hang, "timeout", "timeout"),
        ("closes", MockResponse::Close, "unreachable", "unreachable"),
        ("rejects", MockResponse::status(500), "", "http_500"),
    ] {
        let receiver = Receiver::with_responses([], response).await;
        let timeout_ms = if name == "hangs" { 2_000 } else { 120_000 };
        let limits =
            json!({ "timeout_ms": timeout_ms, "max_attempts": 1, "max_unanswered": 1, "count_every_silence": true });
        add(&app, name, &receiver.url("/"), limits).await;
        enqueue(&app, name, "{}").await;
        assert_eq!(attempts(&app, name, "cause", 1).await, [attempt_cause]);
        // The cause of the dead letter must not depend on the wording of its error.
        let sql = "UPDATE outbox_dlq SET last_error = 'certificate' WHERE endpoint_name = $1 RETURNING cause";
        assert_eq!(app.sql.query_one(sql, &[&name]).await.unwrap().get::<_, &str>(0), letter_cause);
    }
}

#[tokio::test]
async fn only_an_accepted_test_retries_waiting_deliveries() {
    let app = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    add(&app, "ci", &receiver.url("/"), json!({})).await;
    enqueue(&app, "ci", "{}").await;
    let in_an_hour = "now() + interval '1 hour'";
    for (status, ready_at, due) in [(403, in_an_hour, 0), (200, "'infinity'", 0), (200, in_an_hour, 1)] {
        app.execute(&format!("UPDATE outbox_lanes SET attempts = 1, ready_at = {ready_at}")).await;
        receiver.respond_to_all(MockResponse::status(status));
        probe::send(&app.app, "ci", probe::TestSubject::Ping).await.unwrap();
        assert_eq!(app.count("SELECT count(*) FROM outbox_lanes WHERE ready_at <= now()").await, due, "{status}");
    }
}
