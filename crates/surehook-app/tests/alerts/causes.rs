//! One cause pages once, and an alert resolves on evidence.

use serde_json::json;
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
    test.execute(
        "INSERT INTO outbox_workers (worker_id, node) VALUES (gen_random_uuid(), 'earlier');
         INSERT INTO outbox_windows (endpoint_id, worker_id, in_flight, in_flight_limit, silences_in_a_row, circuit, opened_at,
                                     next_probe_at, updated_at)
         SELECT endpoint_id, worker_id, 0, 1, 5, 'open', now() - interval '5 minutes', now(), now() FROM endpoints, outbox_workers",
    )
    .await;
    test.send_alerts().await;
    // At a restart, the circuits end with their worker.
    test.execute("DELETE FROM outbox_windows; DELETE FROM outbox_workers").await;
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
