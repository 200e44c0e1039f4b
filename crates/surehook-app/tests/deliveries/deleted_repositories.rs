//! The deliveries of pushes after their repository's deletion.

use serde_json::json;
use surehook_app::pushes::events;
use surehook_app::repositories::lifecycle;
use surehook_app::{PageRequest, endpoints};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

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
