//! An owner has the name of a Git organization, or of an erased owner.

use serde_json::json;
use surehook_app::endpoints::{self, owners};
use surehook_test_app::{TestApp, request};

const URL: &str = "http://127.0.0.1:1/";

#[tokio::test]
async fn an_owned_endpoint_gets_pushes_only_if_a_setting_asks_for_them() {
    let test = TestApp::new().await;
    let cases = [
        ("default", json!({}), None, 0),
        ("any-type", json!({ "event_types": ["*"] }), None, 0),
        ("written-back", json!({}), Some("acme/*"), 0),
        ("changed", json!({}), Some("acme/a*"), 1),
        ("scope", json!({ "repository": "acme/*" }), None, 1),
        ("type", json!({ "event_types": ["push"] }), None, 1),
        ("format", json!({ "format": "gitlab" }), None, 1),
        ("builds", json!({ "expect_status": "*" }), None, 1),
    ];
    for (name, mut settings, later_scope, _) in cases.clone() {
        settings["owner"] = "acme".into();
        test.add_endpoint(name, URL, settings).await;
        endpoints::update(&test.app, name, request(json!({ "repository": later_scope }))).await.unwrap();
    }
    test.create_repository("acme/app").await;
    let work = test.checkout("acme/app").await;
    work.commit("file", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.backfill("default", json!({ "since": 3_600_000 })).await;
    for (name, _, _, pushes) in cases {
        let deliveries = format!("SELECT count(*) FROM outbox_status WHERE endpoint_name = '{name}'");
        assert_eq!(test.count(&deliveries).await, pushes, "{name}");
    }
}

#[tokio::test]
async fn an_erased_name_is_free_once_its_events_have_been_fanned_out() {
    let test = TestApp::new().await;
    test.execute("SELECT outbox_publish('T', 'acme/1', '1')").await;
    owners::erase(&test.app, "acme").await.unwrap();
    let error = test.try_add_endpoint("new", URL, json!({ "owner": "acme" })).await.unwrap_err();
    assert!(error.to_string().contains("wait for a worker"), "{error}");

    let worker = test.start_worker();
    test.until("NOT EXISTS (SELECT FROM outbox_staged_events)").await;
    worker.stop().await;
    test.execute("SELECT outbox_publish('T', 'acme/1', '2')").await;
    test.add_endpoint("new", URL, json!({ "owner": "acme" })).await;
}
