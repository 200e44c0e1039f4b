//! The events that `send` withholds, and the pushes that are too outdated to be sent again.

use serde_json::{Value, json};
use surehook_app::deliveries::{self, replay};
use surehook_app::endpoints;
use surehook_outbox::store::operate::outdated::rule;
use surehook_test_app::{TestApp, request};
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

use super::deadlines::{deliver, deliver_commit, prepare};

const APP: &str = "team/app";

pub(crate) struct DeliveryIds {
    pub(crate) delivery: Uuid,
    pub(crate) endpoint: Uuid,
    pub(crate) event: Uuid,
}

pub(crate) async fn last_delivery(test: &TestApp) -> DeliveryIds {
    let sql = "SELECT delivery_id, endpoint_id, event_id FROM outbox_status ORDER BY created_at DESC, seq DESC LIMIT 1";
    let row = test.sql.query_one(sql, &[]).await.unwrap();
    DeliveryIds { delivery: row.get(0), endpoint: row.get(1), event: row.get(2) }
}

pub(crate) async fn outdating_event(test: &TestApp, ids: &DeliveryIds) -> Option<Uuid> {
    rule::outdating_event(&test.database.session().await.unwrap(), ids.endpoint, ids.event).await.unwrap()
}

/// Tries every way to send the only dead letter of the endpoint `ci` again.
pub(crate) async fn assert_never_sent_again(test: &TestApp, id: Uuid) {
    let app = &test.app;
    let replayed = replay::one(app, id, request(json!({}))).await.unwrap_err();
    let redelivered = replay::redeliver(app, id, request(json!({ "new_id": true }))).await.unwrap_err();
    for error in [replayed, redelivered] {
        assert!(error.to_string().contains("A newer event"), "{error}");
    }
    deliveries::retry(app, id).await.unwrap_err();
    let all = json!({ "filter": { "endpoint": "ci" } });
    assert_eq!(replay::preview(app, request(all.clone())).await.unwrap().skipped["outdated"], 1);
    assert_eq!(test.replay_many(all).await["skipped"]["outdated"], 1);
    let resumed = endpoints::catch_up(app, "ci").await.unwrap();
    assert_eq!(resumed.catch_up.unwrap().replayed, 0);
}

pub(crate) async fn marked_letters(test: &TestApp) -> i64 {
    test.send_alerts().await;
    test.count("SELECT count(*) FROM outbox_dlq WHERE is_outdated").await
}

async fn redeliver(test: &TestApp, ids: &DeliveryIds, options: Value) {
    replay::redeliver(&test.app, ids.delivery, request(options)).await.unwrap();
}

#[tokio::test]
async fn only_never_withholds_the_events_of_an_application() {
    let test = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    let silent = Receiver::accepting().await;
    let checkout = prepare(&test, APP, &receiver, json!({ "send": "if-missing", "event_types": ["*"] })).await;
    let mut never = json!({ "repository": "*", "event_types": ["*"], "expect_status": "*", "send": "never" });
    test.add_endpoint("never", &silent.url("/"), never.clone()).await;
    never["url"] = Value::Null;
    test.add_endpoint("no-url", &silent.url("/"), never).await;
    let _worker = test.start_worker();
    test.execute("SELECT outbox_enqueue('order.paid', 'order', '{}'::bytea)").await;
    deliver_commit(&test, &checkout, "main", "1").await;
    assert_eq!(Vec::from_iter(receiver.requests().iter().map(|request| request.text().to_owned())), ["{}"]);
    assert!(silent.requests().is_empty());
    assert_eq!(test.count("SELECT count(*) FROM outbox_attempts WHERE cause_code = 'left_to_forge'").await, 5);
}

#[tokio::test]
async fn a_redelivery_is_sent_whatever_its_id_looks_like() {
    let migrated_from_0_6_0 = concat!(
        "UPDATE outbox_deliveries SET has_new_id = false;",
        include_str!("../../../surehook-outbox/migrations/m0208_new_ids.sql")
    );
    let original_expired = "DELETE FROM outbox_deliveries WHERE seq = 1";
    for change in [migrated_from_0_6_0, original_expired] {
        let test = TestApp::new().await;
        let receiver = Receiver::accepting().await;
        let checkout = prepare(&test, APP, &receiver, json!({ "send": "never" })).await;
        checkout.commit("file", "1").await;
        test.push(&checkout, "HEAD:refs/heads/main").await;
        let skipped = last_delivery(&test).await;
        deliveries::skip(&test.app, skipped.delivery, false).await.unwrap();
        redeliver(&test, &skipped, json!({ "new_id": true })).await;
        test.push(&checkout, "HEAD:refs/heads/topic").await;
        test.execute("UPDATE outbox_deliveries SET delivery_id = gen_random_uuid()").await;
        test.execute(change).await;
        let _worker = test.start_worker();
        test.drained().await;
        let requests = receiver.requests();
        assert_eq!(requests.len(), 1, "{change}");
        assert!(requests[0].text().contains(r#""ref":"refs/heads/main""#), "{change}");
    }
}

#[tokio::test]
async fn a_dead_rescue_needs_force_once_the_forge_has_sent_a_newer_push() {
    for (ordered, on_dead) in [(true, "skip"), (false, "skip"), (true, "block")] {
        let test = TestApp::new().await;
        let receiver = Receiver::with_responses([MockResponse::status(400)], MockResponse::status(200)).await;
        let options = json!({ "send": "if-missing", "max_attempts": 1, "ordered": ordered, "on_dead": on_dead });
        let checkout = prepare(&test, APP, &receiver, options).await;
        let _worker = test.start_worker();
        let sha = deliver_commit(&test, &checkout, "main", "1").await;
        let old = last_delivery(&test).await;
        deliver_commit(&test, &checkout, "topic", "2").await;
        redeliver(&test, &old, json!({})).await;
        test.until("EXISTS (SELECT FROM outbox_dlq)").await;
        assert_eq!(marked_letters(&test).await, 0);

        test.push(&checkout, "HEAD:refs/heads/main").await;
        test.until("NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at < 'infinity')").await;
        assert_eq!(outdating_event(&test, &old).await, Some(last_delivery(&test).await.event));
        assert_never_sent_again(&test, old.delivery).await;
        assert_eq!(marked_letters(&test).await, i64::from(on_dead == "skip"));
        assert_eq!(receiver.requests().len(), 1);
        redeliver(&test, &old, json!({ "force": true })).await;
        assert!(receiver.wait_for(2).await[1].text().contains(&sha));
    }
}

#[tokio::test]
async fn a_withheld_update_outdates_older_ones_unless_it_needs_no_build() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([], MockResponse::status(400)).await;
    let checkout = prepare(&test, APP, &receiver, json!({ "send": "if-missing", "max_attempts": 1 })).await;
    let mut check = test.start_deadline_check().await;
    checkout.commit("file", "0").await;
    test.push(&checkout, "HEAD:refs/heads/main").await;
    deliveries::skip(&test.app, last_delivery(&test).await.delivery, false).await.unwrap();
    let mut skipped = Vec::new();
    for text in ["1", "2"] {
        checkout.commit("file", text).await;
        test.push(&checkout, "HEAD:refs/heads/topic").await;
        let ids = last_delivery(&test).await;
        deliveries::skip(&test.app, ids.delivery, false).await.unwrap();
        skipped.push(ids);
    }
    let old = &skipped[0];
    assert_eq!(outdating_event(&test, old).await, None, "nobody has sent what an operator skipped");

    let _worker = test.start_worker();
    deliver_commit(&test, &checkout, "topic", "3").await;
    let newer = last_delivery(&test).await;
    assert_eq!(check.states_after(0).await, "expected");
    redeliver(&test, &newer, json!({})).await;
    test.drained().await;
    assert_eq!(outdating_event(&test, old).await, Some(newer.event), "its failed rescue changes nothing");
    test.execute("UPDATE outbox_attempts SET cause_code = NULL").await;
    assert_eq!(outdating_event(&test, old).await, Some(newer.event), "as 0.6.0 stores it");

    test.execute("UPDATE expected_builds SET state = 'dismissed'").await;
    assert_eq!(outdating_event(&test, old).await, Some(newer.event), "dismissed by a person");
    test.execute("INSERT INTO build_endings SELECT event_id, endpoint_id, 'skip_requested' FROM expected_builds").await;
    assert_eq!(outdating_event(&test, old).await, None);
    deliver(&test, &checkout, ":refs/heads/topic").await;
    assert_eq!(outdating_event(&test, old).await, Some(last_delivery(&test).await.event), "a deletion");
}

#[tokio::test]
async fn a_dead_letter_alerts_again_if_the_newer_push_needs_no_build() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(400)], MockResponse::status(200)).await;
    let checkout = prepare(&test, APP, &receiver, json!({ "max_attempts": 1 })).await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    deliver_commit(&test, &checkout, "main", "1").await;
    endpoints::update(&test.app, "ci", request(json!({ "send": "never" }))).await.unwrap();
    deliver_commit(&test, &checkout, "main", "2").await;
    check.states_after(0).await;

    let alerts = "SELECT count(*) FROM alerts WHERE kind = 'dead_letters' AND resolved_at IS NULL";
    for _ in 0..2 {
        assert_eq!((marked_letters(&test).await, test.count(alerts).await), (1, 0));
    }

    let skip = "UPDATE expected_builds SET state = 'dismissed';
                INSERT INTO build_endings SELECT event_id, endpoint_id, 'skip_requested' FROM expected_builds";
    test.execute(skip).await;
    assert_eq!((marked_letters(&test).await, test.count(alerts).await), (0, 1));
}

#[tokio::test]
async fn a_backfill_skips_a_push_that_a_withheld_one_outdates() {
    let test = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    let checkout = prepare(&test, APP, &receiver, json!({ "send": "if-missing", "branches": ["mian"] })).await;
    let _worker = test.start_worker();
    deliver_commit(&test, &checkout, "main", "1").await;
    let topic = deliver_commit(&test, &checkout, "topic", "2").await;
    endpoints::update(&test.app, "ci", request(json!({ "clear_filters": true }))).await.unwrap();
    deliver_commit(&test, &checkout, "main", "3").await;
    endpoints::update(&test.app, "ci", request(json!({ "send": "always" }))).await.unwrap();
    assert_eq!(test.backfill("ci", json!({ "since": 3_600_000 })).await["skipped"]["outdated"], 1);
    test.drained().await;
    let requests = receiver.requests();
    assert_eq!(requests.len(), 1);
    assert!(requests[0].text().contains(&topic));
}

#[tokio::test]
async fn a_catch_up_after_a_crash_still_withholds_pending_pushes() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(400)], MockResponse::status(200)).await;
    let checkout = prepare(&test, APP, &receiver, json!({ "send": "if-missing", "max_attempts": 1 })).await;
    let worker = test.start_worker();
    deliver_commit(&test, &checkout, "main", "1").await;
    redeliver(&test, &last_delivery(&test).await, json!({})).await;
    test.drained().await;
    worker.stop().await;
    test.push(&checkout, "HEAD:refs/heads/topic").await;
    test.execute("UPDATE outbox_lanes SET uncertain_seq = last_seq").await;
    endpoints::catch_up(&test.app, "ci").await.unwrap();
    let _worker = test.start_worker();
    test.drained().await;
    let requests = receiver.requests();
    assert_eq!(requests.len(), 2);
    assert_eq!(requests[0].text(), requests[1].text());
}
