//! Replacing an alert endpoint warns if no other one has an open page.

use serde_json::json;
use surehook_app::endpoints;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::Receiver;

#[tokio::test]
async fn only_the_last_endpoint_that_has_an_open_page_warns() {
    let test = TestApp::new().await;
    let host = Receiver::accepting().await;
    let moving_warns = async |path: &str| {
        let saved = endpoints::update(&test.app, "old", request(json!({ "url": host.url(path) }))).await.unwrap();
        view(saved)["warnings"].to_string().contains("1 open page")
    };
    let removing_warns = async |name: &str| endpoints::remove(&test.app, name).await.unwrap().warning.is_some();
    test.add_endpoint("old", &host.url("/"), json!({ "alerts": true })).await;
    assert!(!moving_warns("/first").await, "no page is open");
    test.add_endpoint("chat", &host.url("/chat"), json!({ "alerts": true })).await;
    test.execute("INSERT INTO alerts (kind, subject, details) VALUES ('storage_unavailable', 'disk', 'test')").await;
    test.send_alerts().await;

    assert!(!removing_warns("chat").await);
    assert!(!moving_warns("/first").await, "the URL is unchanged");
    assert!(moving_warns("/second").await);
    test.add_endpoint("new", &host.url("/new"), json!({ "alerts": true })).await;
    assert!(removing_warns("old").await);
}
