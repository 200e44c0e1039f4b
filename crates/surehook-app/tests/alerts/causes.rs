//! One cause pages once, and an alert resolves on evidence.

use serde_json::json;
use surehook_store::alert_pages;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::Receiver;

#[tokio::test]
async fn endpoints_on_one_host_share_a_page_that_outlasts_a_restart() {
    let test = TestApp::new().await;
    let host = Receiver::accepting().await;
    let other_host = Receiver::accepting().await;
    test.create_repository("app").await;
    for (name, url) in [("one", host.url("/1")), ("two", host.url("/2")), ("other", other_host.url("/"))] {
        test.add_endpoint(name, &url, json!({ "repository": "app" })).await;
    }
    let work = test.checkout("app").await;
    work.commit("file", "1").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.capture().await;
    // The state after a restart: the alerts are open, and the circuits have ended with their worker.
    test.execute(
        "INSERT INTO alerts (kind, subject, name, details, cause)
         SELECT 'circuit_open', endpoint_id::text, name, 'down', 'timeout' FROM endpoints",
    )
    .await;
    alert_pages::take_due(&test.database.session().await.unwrap(), &[]).await.unwrap();
    let sent = "SELECT count(*) FROM alert_pages WHERE kind = 'circuit_open' AND resolved_at IS NULL";
    for _ in 0..2 {
        test.send_alerts().await;
        assert_eq!(test.count(sent).await, 2);
        assert_eq!(test.open_alerts().await.len(), 3);
    }

    let _worker = test.start_worker();
    test.drained().await;
    test.send_alerts().await;
    assert_eq!(test.count(sent).await, 0);
    assert_eq!(test.count("SELECT count(*) FROM alert_pages").await, 2);
}
