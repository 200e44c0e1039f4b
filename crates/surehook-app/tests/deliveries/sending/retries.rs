//! Transient statuses, the timeout, and the causes of failures.

use serde_json::json;
use surehook_app::deliveries;
use surehook_app::endpoints::probe;
use surehook_test_app::{TestApp, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, attempts, delivery_of_attempt, enqueue, fast_retries, outcomes};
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
async fn the_default_timeout_is_a_minute_also_for_stored_endpoints_and_ten_seconds_for_alerts() {
    let app = TestApp::new().await;
    // No worker runs, so nothing connects to this address.
    let url = "http://127.0.0.1:9/";
    assert_eq!(app.add_endpoint("ci", url, json!({ "repository": "*" })).await["timeout_ms"], 60_000);
    assert_eq!(app.add_endpoint("pager", url, json!({ "alerts": true })).await["timeout_ms"], 10_000);
    // Release 0.11.0 stored its default like this.
    app.execute("UPDATE endpoints SET timeout_ms = 10000, timeout_fixed = false").await;
    assert_eq!(show_endpoint(&app, "ci").await["timeout_ms"], 60_000);

    for (name, settings, expected_ms) in [
        ("ci", json!({ "timeout_ms": 10_000 }), 10_000),
        ("ci", json!({ "max_attempts": 6 }), 10_000),
        ("ci", json!({ "timeout_ms": 3_600_000 }), 3_600_000),
        ("ci", json!({ "use_default_timeout": true }), 60_000),
        ("pager", json!({ "max_attempts": 6 }), 10_000),
        ("pager", json!({ "timeout_ms": 60_000 }), 60_000),
        ("pager", json!({ "use_default_timeout": true }), 10_000),
    ] {
        assert_eq!(set_endpoint(&app, name, settings.clone()).await["timeout_ms"], expected_ms, "{name}: {settings}");
    }
}

#[tokio::test]
async fn the_error_and_the_page_about_a_timeout_say_that_the_receiver_may_still_be_working() {
    let app = TestApp::new().await;
    let receiver = Receiver::start(|_| MockResponse::Hang).await;
    let pager = Receiver::accepting().await;
    app.add_endpoint("pager", &pager.url("/"), json!({ "alerts": true, "format": "slack" })).await;
    let limits = json!({ "timeout_ms": 2_000, "max_unanswered": 1, "count_every_silence": true });
    add(&app, "ci", &receiver.url("/"), limits).await;
    enqueue(&app, "ci", "{}").await;
    let _worker = app.start_worker();
    let id = delivery_of_attempt(&app, "ci", 1).await;
    let explained = view(deliveries::explain(&app.app, id).await.unwrap()).to_string();
    assert!(explained.contains("no response within 2s; the receiver may still be working"), "{explained}");

    app.check_health().await;
    app.send_alerts().await;
    let pages = pager.wait_for(1).await;
    assert!(pages[0].text().contains("may still be working"), "{}", pages[0].text());
}

#[tokio::test]
async fn a_change_that_can_fix_a_failure_retries_waiting_deliveries() {
    let app = TestApp::new().await;
    // No worker runs, so nothing connects to this address.
    add(&app, "ci", "http://127.0.0.1:9/", json!({})).await;
    enqueue(&app, "ci", "{}").await;
    for (settings, retried) in [
        (json!({ "timeout_ms": 30_000 }), 1),
        (json!({ "use_default_timeout": true }), 1),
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
        probe::send(&app.app, "ci", probe::TestSubject::Ping, false).await.unwrap();
        assert_eq!(app.count("SELECT count(*) FROM outbox_lanes WHERE ready_at <= now()").await, due, "{status}");
    }
}
