//! `X-Event-Type`, `X-Event-Id` and `X-Aggregate-Id`.

use serde_json::json;
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_app::endpoints::probe::{self, TestSubject};
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::{add, delivery_of_attempt, enqueue};

fn event_headers(request: &Request) -> [&str; 3] {
    ["x-event-type", "x-event-id", "x-aggregate-id"].map(|name| request.header(name).expect(name))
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
    for request in receiver.wait_for(5).await {
        assert_eq!(event_headers(&request), ["order.paid/v1:a_b", row.get(0), "%20caf%C3%A9%0D%0A50%25%2B1%2C%7F"]);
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
