//! What a resumed endpoint gets besides its pending deliveries.

use serde_json::json;
use surehook_app::endpoints;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::{add, enqueue, outcomes};

#[tokio::test]
async fn an_endpoint_that_was_only_paused_gets_no_dead_letter_again() {
    let app = TestApp::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(500)], MockResponse::status(200)).await;
    add(&app, "ci", &receiver.url("/"), json!({ "max_attempts": 1 })).await;
    let _worker = app.start_worker();
    enqueue(&app, "ci", "dead").await;
    assert_eq!(outcomes(&app, "ci").await, ["strike"]);

    endpoints::pause(&app.app, "ci", "test").await.unwrap();
    enqueue(&app, "ci", "pending").await;
    endpoints::resume(&app.app, "ci").await.unwrap();
    app.run_jobs().await;

    // The last event follows everything that the endpoint is owed.
    enqueue(&app, "ci", "last").await;
    app.drained().await;
    let requests = receiver.requests();
    let bodies: Vec<&str> = requests.iter().map(Request::text).collect();
    assert_eq!(bodies, ["dead", "pending", "last"]);
}
