//! A locked lane and a renamed organization are found soon, and restarts that lose nothing open no alert.

use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::forges::listing;
use surehook_outbox::store::lanes::workers::{self, Heartbeat};
use surehook_store::alerts::blockers::{self, Blocker};
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::postgres;
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

/// Runs the checks, and returns one field of each open alert.
async fn open_alerts(test: &TestApp, field: &str) -> Vec<Value> {
    test.check_health().await;
    test.send_alerts().await;
    test.open_alerts().await.iter().map(|alert| alert[field].clone()).collect()
}

#[tokio::test]
async fn an_old_transaction_is_a_blocker_if_it_locks_the_lane_of_a_repository() {
    let test = TestApp::new().await;
    let ci = Receiver::accepting().await;
    test.create_repository("app").await;
    test.add_endpoint("ci", &ci.url("/"), json!({ "repository": "*" })).await;
    let work = test.checkout("app").await;
    work.commit("file", "1").await;
    test.push(&work, "HEAD:main").await;
    let enqueue = "SELECT outbox_enqueue('OrderPaid', 'order', '{}')";
    test.execute(enqueue).await;
    test.execute(super::pager::CLOCK).await;
    let list = async || blockers::list(&test.database, &[Blocker::TableLock, Blocker::RowLock]).await.unwrap();

    let holder = postgres::connect(test.database_url()).await;
    holder.batch_execute(&format!("SET application_name = 'operator'; BEGIN; {enqueue}")).await.unwrap();
    test.execute("CALL test_clock.advance_to(600)").await;
    assert_eq!(list().await, Vec::<String>::new(), "an application's own lane stops no push");
    for (lock, expected) in [
        ("SELECT FROM outbox_lanes FOR UPDATE", "(operator) has locked rows that pushes need"),
        ("UPDATE outbox_lanes SET updated_at = now()", "(operator) has locked rows that pushes need"),
        ("LOCK TABLE outbox_lanes", "(operator) holds AccessExclusiveLock"),
    ] {
        holder.batch_execute(lock).await.unwrap();
        let found = list().await;
        assert!(matches!(&found[..], [one] if one.contains(expected)), "{lock}: {found:?}");
    }
}

#[tokio::test]
async fn a_lost_worker_stays_replaced_when_its_replacement_is_gone() {
    let test = TestApp::new().await;
    let mut session = test.database.session().await.unwrap();
    // Two workers crash in turn on one host. A worker on another host has no replacement.
    for node in ["old (process 1)", "old (process 2)", "other (process 1)"] {
        let worker_id = Uuid::new_v4();
        let count = workers::beat(&session, worker_id, node, None).await.unwrap().count;
        workers::declare_dead(&mut session, Heartbeat { worker_id, count }).await.unwrap();
    }
    test.execute("UPDATE outbox_workers_lost SET lost_at = lost_at - interval '1 hour'").await;
    assert_eq!(open_alerts(&test, "name").await.len(), 2);

    let replacement = Uuid::new_v4();
    workers::beat(&session, replacement, "old (process 3)", None).await.unwrap();
    workers::leave(&session, replacement).await.unwrap();
    workers::beat(&session, Uuid::new_v4(), "recreated (process 1)", None).await.unwrap();
    assert_eq!(open_alerts(&test, "name").await, ["other (process 1)"]);
}

#[tokio::test]
async fn an_outage_loses_hooks_only_if_an_endpoint_selects_events_that_are_not_recovered() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Gitea).await;
    let test = &site.test;
    let ci = Receiver::accepting().await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    test.execute(
        "UPDATE forges SET last_hook_at = now();
         INSERT INTO forge_recovery (connection_id, listed_until, gap_since, gap_found_at)
         SELECT connection_id, now(), now() - interval '65 seconds', now() FROM forges",
    )
    .await;
    let selecting = |event| json!({ "repository": "acme/*", "format": "gitea", "event_types": ["push", event] });
    test.add_endpoint("ci", &ci.url("/ci"), selecting("pull_request")).await;
    assert_eq!(open_alerts(test, "kind").await, Vec::<Value>::new());
    test.add_endpoint("releases", &ci.url("/releases"), selecting("release")).await;
    assert_eq!(open_alerts(test, "kind").await, ["hooks_lost"]);
}

#[tokio::test]
async fn a_renamed_organization_is_reported_after_a_minute_with_its_remedy() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Gitea).await;
    let test = &site.test;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    test.execute(super::pager::CLOCK).await;
    site.mock.fail(Fault::Route("/acme", MockResponse::with_header(307, "location", "/api/v1/orgs/apex/repos")));
    // Each webhook with the new name triggers a listing.
    for _ in 0..6 {
        test.sync_forge("acme", json!({})).await.unwrap_err();
    }
    test.execute("CALL test_clock.advance_to(90)").await;
    let claim = listing::claim_due(&test.app).await.unwrap().expect("the listing is due");
    Box::pin(listing::run(&test.app, &claim, false, Duration::MAX)).await.unwrap_err();
    let details = open_alerts(test, "details").await;
    assert!(matches!(&details[..], [one] if one.to_string().contains("forge set acme --org NAME")), "{details:?}");
}
