//! `X-Event-Type`, `X-Event-Id`, `X-Aggregate-Id`, `X-Event-Time` and `X-Event-Order`.

use jiff::Timestamp;
use serde_json::json;
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_app::endpoints::probe::{self, TestSubject};
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::{add, delivery_of_attempt, enqueue};

fn event_headers(request: &Request) -> [&str; 3] {
    ["x-event-type", "x-event-id", "x-aggregate-id"].map(|name| request.header(name).expect(name))
}

fn time_and_order(request: &Request) -> (Timestamp, i64) {
    let header = |name| request.header(name).expect(name);
    (header("x-event-time").parse().unwrap(), header("x-event-order").parse().unwrap())
}

#[tokio::test]
async fn event_headers_are_encoded_identically_for_every_way_of_sending() {
    let app = TestApp::new().await;
    let receiver = Receiver::with_responses([400, 200, 400].map(MockResponse::status), MockResponse::status(200)).await;
    app.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*", "max_attempts": 1 })).await;
    let sql = "SELECT outbox_enqueue($1, $2, '{}')::text";
    let row = app.sql.query_one(sql, &[&"order.paid/v1:a_b", &" café\r\n50%+1,\x7f"]).await.unwrap();
    let _worker = app.start_worker();
    let id = delivery_of_attempt(&app, "ci", 1).await;
    let event = TestSubject::Event(row.get::<_, &str>(0).parse().unwrap());
    assert!(probe::send(&app.app, "ci", event, false).await.unwrap().accepted);
    replay::one(&app.app, id, ReplayOptions::default()).await.unwrap();
    app.drained().await;
    replay::one(&app.app, id, ReplayOptions { new_id: true, force: false }).await.unwrap();
    let new_id = delivery_of_attempt(&app, "ci", 3).await;
    replay::redeliver(&app.app, new_id, ReplayOptions::default()).await.unwrap();
    let requests = receiver.wait_for(5).await;
    let stored: Timestamp = app.sql.query_one("SELECT created_at FROM outbox_events", &[]).await.unwrap().get(0);
    assert_eq!(time_and_order(&requests[0]).0, stored);
    for request in &requests {
        assert_eq!(time_and_order(request), time_and_order(&requests[0]));
        assert_eq!(event_headers(request), ["order.paid/v1:a_b", row.get(0), "%20caf%C3%A9%0D%0A50%25%2B1%2C%7F"]);
    }
}

#[tokio::test]
async fn a_custom_header_of_the_same_name_keeps_its_value() {
    let app = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    add(&app, "ci", &receiver.url("/"), json!({ "headers": { "X-EVENT-type": "my push", "X-Event-Id": "7" } })).await;
    enqueue(&app, "ci", "{}").await;
    let _worker = app.start_worker();
    let request = &receiver.wait_for(1).await[0];
    assert_eq!(event_headers(request), ["my push", "7", "ci"]);
    assert_eq!(request.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(b"x-event-type")).count(), 1);
}

#[tokio::test]
async fn an_event_keeps_its_order_in_a_backfill_and_after_it_has_expired() {
    let app = TestApp::isolated().await;
    let rejecting = Receiver::start(|_| MockResponse::status(400)).await;
    app.add_endpoint("ci", &rejecting.url("/"), json!({ "repository": "*", "max_attempts": 1 })).await;
    // The first event of the lane is not the first of its batch, and the last is too large to be read with a claim.
    app.execute(
        "SELECT outbox_publish('T', aggregate, to_jsonb(repeat('x', bytes)))
           FROM (VALUES ('b', 1), ('a', 2), ('a', 3), ('a', 500000)) AS events (aggregate, bytes)",
    )
    .await;
    let _worker = app.start_worker();
    let by_body = |requests: &[Request]| {
        let mut orders = Vec::from_iter(requests.iter().map(|request| (request.body.len(), time_and_order(request))));
        orders.sort_unstable();
        orders
    };
    let first = by_body(&rejecting.wait_for(4).await);
    assert!(first.is_sorted_by(|earlier, later| earlier.1 < later.1), "{first:?}");
    app.drained().await;

    let added = Receiver::accepting().await;
    app.add_endpoint("added", &added.url("/"), json!({ "repository": "*" })).await;
    app.backfill("added", json!({ "since": crate::operations::HOUR_AGO })).await;
    assert_eq!(by_body(&added.wait_for(4).await), first);

    // Release 0.11.0 stored no position in a dead letter.
    app.execute("UPDATE outbox_dlq SET event_position = NULL").await;
    app.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
    assert_eq!(by_body(&rejecting.wait_for(8).await[4..]), first);
    app.drained().await;

    app.execute("DELETE FROM outbox_events").await;
    app.replay_many(json!({ "filter": { "endpoint": "ci" }, "options": { "new_id": true } })).await;
    assert_eq!(by_body(&rejecting.wait_for(12).await[8..]), first);
}
