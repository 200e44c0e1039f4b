//! Retrying all of an endpoint's deliveries during an incident.

use serde_json::json;
use surehook_app::endpoints;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, attempts, enqueue};
use crate::operations::{error_text, pause_endpoint};

#[tokio::test]
async fn an_endpoint_retry_ends_backoffs_and_unblocks_queues() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    let busy = MockResponse::with_header(503, "Retry-After", "3000");
    let receiver = Receiver::with_responses([busy, MockResponse::status(400)], MockResponse::status(200)).await;
    add(&app, "busy", &receiver.url("/"), json!({})).await;
    add(&app, "blocked", &receiver.url("/"), json!({ "max_attempts": 1, "on_dead": "block" })).await;
    for name in ["busy", "blocked"] {
        enqueue(&app, name, "1").await;
        enqueue(&app, name, "2").await;
        attempts(&app, name, "status_code", 1).await;
    }
    for name in ["busy", "blocked"] {
        assert_eq!(endpoints::retry(&app.app, name).await.unwrap().retried, 1, "{name}");
        assert_eq!(attempts(&app, name, "status_code", 3).await[1..], ["200", "200"]);
    }
    app.drained().await;
    assert!(endpoints::retry(&app.app, "busy").await.unwrap().message().contains("no pending deliveries"));
    assert_eq!(app.count("SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await, 1);
    pause_endpoint(&app, "busy").await;
    let error = error_text(endpoints::retry(&app.app, "busy").await.unwrap_err());
    assert!(error.contains("endpoint resume busy"), "{error}");
}
