//! Pruning cancels no webhook.

use serde_json::json;
use surehook_app::deliveries::dead_letters;
use surehook_app::endpoints;
use surehook_test_app::request;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::portability::{connection, endpoint};
use super::{Site, changes, forge_with};

const PENDING: &str = "SELECT count(*) FROM outbox_status WHERE status = 'pending'";

fn manifest(name: &str, receiver: &Receiver) -> String {
    format!("[endpoints.{name}]\nurl = '{}'\naggregate_id = 'order-1'\nallow_private = true\n", receiver.url("/"))
}

/// The endpoint `old` has one webhook, and no worker runs.
async fn site_with_waiting_webhook(receiver: &Receiver) -> Site {
    let site = Site::new().await;
    site.apply(&manifest("old", receiver), json!({})).await;
    site.app.execute("SELECT outbox_enqueue('order.paid', 'order-1', '{}')").await;
    site
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_is_pruned_only_after_its_waiting_webhooks_have_arrived() {
    let receiver = Receiver::accepting().await;
    let site = site_with_waiting_webhook(&receiver).await;
    let renamed = manifest("new", &receiver);
    let before = site.export().await;
    for dry_run in [true, false] {
        let error = site.failure(&renamed, json!({ "prune": true, "dry_run": dry_run })).await;
        assert!(error.contains("1 waiting webhook") && error.contains("surehook endpoint remove old"), "{error}");
    }
    assert_eq!(site.export().await, before);
    assert_eq!(site.app.count(PENDING).await, 1);

    let _worker = site.app.start_worker();
    receiver.wait_for(1).await;
    site.app.drained().await;
    let applied = site.apply(&renamed, json!({ "prune": true })).await;
    assert_eq!(changes(&applied), ["create endpoint new", "remove endpoint old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_removal_cancels_the_webhooks_that_prevent_pruning() {
    let receiver = Receiver::accepting().await;
    let site = site_with_waiting_webhook(&receiver).await;
    assert_eq!(endpoints::remove(&site.app.app, "old").await.unwrap().cancelled, 1);
    let applied = site.apply(&manifest("new", &receiver), json!({ "prune": true })).await;
    assert_eq!(changes(&applied), ["create endpoint new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_is_pruned_only_after_its_dead_letters_are_settled() {
    let receiver = Receiver::start(|_| MockResponse::status(400)).await;
    let site = site_with_waiting_webhook(&receiver).await;
    endpoints::update(&site.app.app, "old", request(json!({ "max_attempts": 1 }))).await.unwrap();
    let _worker = site.app.start_worker();
    site.app.until("EXISTS (SELECT FROM outbox_dlq)").await;
    let renamed = manifest("new", &receiver);
    let error = site.failure(&renamed, json!({ "prune": true })).await;
    assert!(error.contains("1 dead letter"), "{error}");

    dead_letters::dismiss_many(&site.app.app, request(json!({ "endpoint": "old" }))).await.unwrap();
    let applied = site.apply(&renamed, json!({ "prune": true })).await;
    assert_eq!(changes(&applied), ["create endpoint new", "remove endpoint old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_pruned_only_if_no_endpoint_still_needs_its_pushes() {
    let mut site = Site::new().await;
    let forge = forge_with(&["acme/api"]).await;
    let ci = endpoint(&forge, "'acme/*'");
    let whole = connection(&mut site, &forge) + &ci;
    site.apply(&whole, json!({})).await;
    for dry_run in [true, false] {
        let error = site.failure(&ci, json!({ "prune": true, "dry_run": dry_run })).await;
        assert!(error.contains("endpoint ci") && error.contains("surehook forge remove acme"), "{error}");
    }
    let error = site.failure(&endpoint(&forge, "'acme/api'"), json!({ "prune": true })).await;
    assert!(error.contains("surehook forge remove acme"), "{error}");
    assert_eq!(site.app.count("SELECT count(*) FROM forges").await, 1);

    let without_both = site.apply("[repositories.app]", json!({ "prune": true, "dry_run": true })).await;
    assert_eq!(changes(&without_both), ["create repository app", "remove endpoint ci", "remove forge acme"]);
    let moved = site.apply(&endpoint(&forge, "'other/*'"), json!({ "prune": true })).await;
    assert_eq!(changes(&moved), ["update endpoint ci", "remove forge acme"]);
}
