//! A 409 response counts as delivered only if it can be about a duplicate.

use serde_json::json;
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_app::{deliveries, endpoints};
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{FAST_RETRY_MS, add, delivery_of_attempt, enqueue, fast_retries, outcomes};

/// Leaves every lane as a crashed worker would.
const ABANDON: &str = "UPDATE outbox_lanes SET owner = gen_random_uuid(), leased_until = now(), ready_at = now()";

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
        ("unavailable", vec![status(503), status(409)], &["busy", "strike", "success"]),
        ("failed", vec![status(500), status(409)], &["strike", "strike", "success"]),
        ("gateway", vec![status(504), status(503), status(409)], &["busy", "busy", "conflict"]),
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
    app.execute(ABANDON).await;
    let _worker = app.start_worker();
    assert_eq!(outcomes(&app, "ci").await, ["conflict", "conflict", "success", "strike", "strike", "success"]);
}

#[tokio::test]
async fn a_409_to_a_replay_counts_as_delivered_only_if_its_id_may_have_arrived() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    for on_dead in ["skip", "block"] {
        for (case, statuses, new_id, expected) in [
            ("refused", &[409, 409][..], false, "strike"),
            ("failed", &[503, 500, 409], false, "strike"),
            ("hidden", &[504, 500, 409], false, "conflict"),
            ("new-id", &[504, 500, 409], true, "strike"),
        ] {
            let name = format!("{case}-{on_dead}");
            let receiver = responding_with(statuses).await;
            let settings = json!({ "max_attempts": 1, "on_dead": on_dead, "retry_max_delay_ms": FAST_RETRY_MS });
            add(&app, &name, &receiver.url("/"), settings).await;
            enqueue(&app, &name, "{}").await;
            let id = delivery_of_attempt(&app, &name, statuses.len() - 1).await;
            replay::one(&app.app, id, ReplayOptions { new_id, force: false }).await.unwrap();

            let of_endpoint = format!(
                "FROM outbox_attempts AS a JOIN outbox_lanes AS l USING (lane_id) JOIN endpoints USING (endpoint_id)
                WHERE name = '{name}'"
            );
            app.until(&format!("(SELECT count(*) {of_endpoint}) = {}", statuses.len())).await;
            let last = format!("SELECT a.outcome {of_endpoint} ORDER BY a.created_at DESC LIMIT 1");
            assert_eq!(app.sql.query_one(&last, &[]).await.unwrap().get::<_, &str>(0), expected, "{name}");
        }
    }
}

#[tokio::test]
async fn a_dead_letter_remembers_that_a_lost_worker_may_have_sent_it() {
    let app = TestApp::new().await;
    let receiver = responding_with(&[500, 500, 409]).await;
    add(&app, "ci", &receiver.url("/"), json!({ "max_attempts": 1 })).await;
    enqueue(&app, "ci", "1").await;
    enqueue(&app, "ci", "2").await;
    app.execute(ABANDON).await;
    let _worker = app.start_worker();
    let id = delivery_of_attempt(&app, "ci", 2).await;
    replay::one(&app.app, id, ReplayOptions::default()).await.unwrap();
    assert_eq!(outcomes(&app, "ci").await, ["strike", "strike", "conflict"]);
}

#[tokio::test]
async fn a_409_to_a_redelivery_counts_as_delivered_only_if_it_may_have_arrived() {
    let app = TestApp::new().await;
    let cases = [("never-sent", false, "strike"), ("unanswered", true, "conflict")];
    let mut receivers = Vec::new();
    for (name, may_have_arrived, _) in cases {
        let receiver = responding_with(&[409]).await;
        add(&app, name, &receiver.url("/"), json!({ "max_attempts": 1 })).await;
        receivers.push(receiver);
        enqueue(&app, name, "{}").await;
        let lose_response = "UPDATE outbox_lanes SET may_have_arrived = $2 WHERE ordering_key = $1";
        assert_eq!(app.sql.execute(lose_response, &[&name, &may_have_arrived]).await.unwrap(), 1);
        let find = "SELECT delivery_id FROM outbox_deliveries WHERE aggregate_id = $1";
        let id = app.sql.query_one(find, &[&name]).await.unwrap().get(0);
        deliveries::skip(&app.app, id, false).await.unwrap();
        replay::redeliver(&app.app, id, ReplayOptions::default()).await.unwrap();
    }
    let _worker = app.start_worker();
    for (name, _, expected) in cases {
        assert_eq!(outcomes(&app, name).await, ["not_sent", expected], "{name}");
    }

    let receiver = responding_with(&[200, 409]).await;
    add(&app, "delivered", &receiver.url("/"), json!({ "max_attempts": 1 })).await;
    enqueue(&app, "delivered", "{}").await;
    let id = delivery_of_attempt(&app, "delivered", 1).await;
    replay::redeliver(&app.app, id, ReplayOptions::default()).await.unwrap();
    assert_eq!(outcomes(&app, "delivered").await, ["success", "conflict"]);
}

#[tokio::test]
async fn a_delivery_that_a_catch_up_moves_keeps_its_lost_response() {
    let app = TestApp::new().await;
    let receiver = responding_with(&[500, 409, 409]).await;
    add(&app, "ci", &receiver.url("/"), json!({ "max_attempts": 1 })).await;
    enqueue(&app, "ci", "refused").await;
    let _worker = app.start_worker();
    app.drained().await;
    endpoints::pause(&app.app, "ci", "test").await.unwrap();
    enqueue(&app, "ci", "unanswered").await;
    app.execute("UPDATE outbox_lanes SET may_have_arrived = true").await;
    endpoints::catch_up(&app.app, "ci").await.unwrap();
    assert_eq!(outcomes(&app, "ci").await, ["strike", "strike", "conflict"]);
}

#[tokio::test]
async fn a_refused_webhook_stays_a_dead_letter_through_a_replay() {
    let app = TestApp::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(503)], MockResponse::status(409)).await;
    add(&app, "ci", &receiver.url("/"), json!({ "retry_max_delay_ms": FAST_RETRY_MS, "max_attempts": 1 })).await;
    enqueue(&app, "ci", "{}").await;
    let _worker = app.start_worker();
    assert_eq!(outcomes(&app, "ci").await, ["busy", "strike"]);

    replay::one(&app.app, delivery_of_attempt(&app, "ci", 1).await, ReplayOptions::default()).await.unwrap();
    assert_eq!(outcomes(&app, "ci").await, ["busy", "strike", "strike"]);
    assert_eq!(app.count("SELECT count(*) FROM outbox_dlq WHERE state = 'dead'").await, 1);
}

#[tokio::test]
async fn after_a_restore_a_409_counts_as_delivered_only_for_an_event_from_before_it() {
    let app = TestApp::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(409)).await;
    let settings = json!({ "max_attempts": 2, "retry_max_delay_ms": FAST_RETRY_MS });
    for name in ["staged", "new", "own-id"] {
        add(&app, name, &receiver.url("/"), settings.clone()).await;
    }
    app.execute("SELECT outbox_publish('T', 'staged', '1'), outbox_publish('T', 'new-endpoint', '1')").await;
    // The id of an event has the time in whole milliseconds.
    app.execute("SELECT pg_sleep(0.002); UPDATE outbox_identity SET restored = true, since = clock_timestamp()").await;
    add(&app, "new-endpoint", &receiver.url("/"), settings).await;
    app.execute("SELECT outbox_publish('T', 'new', '1'), outbox_publish('T', 'own-id', '1', gen_random_uuid())").await;

    let _worker = app.start_worker();
    app.until("NOT EXISTS (SELECT FROM outbox_staged_events)").await;
    assert_eq!(outcomes(&app, "staged").await, ["strike", "conflict"]);
    for name in ["new", "own-id", "new-endpoint"] {
        assert_eq!(outcomes(&app, name).await, ["strike", "strike"], "{name}");
    }
    assert_eq!(app.count("SELECT count(*) FROM outbox_dlq").await, 3);
}
