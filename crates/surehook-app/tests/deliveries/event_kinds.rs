//! An application's event is no push and no alert, whatever fields its payload has.

use serde_json::json;
use surehook_app::PageRequest;
use surehook_app::deliveries::{self, DeliveryQuery, replay};
use surehook_app::pushes::events;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

#[tokio::test]
async fn an_order_with_the_fields_of_a_push_is_not_labelled_found_or_outdated_as_one() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(400)], MockResponse::status(200)).await;
    test.add_endpoint("shop", &receiver.url("/"), json!({ "aggregate_id": "order-2", "max_attempts": 1 })).await;
    let _worker = test.start_worker();
    let payload = json!({ "ref": "refs/INV-2", "sequence": 4, "after": "3f2a91c0", "dedup_key": "INV-2" });
    for event_type in ["order.paid", "order.shipped"] {
        test.execute(&format!("SELECT outbox_enqueue('{event_type}', 'order-2', '{payload}')")).await;
        test.drained().await;
    }

    let listed = deliveries::list(&test.app, DeliveryQuery::default(), PageRequest::first(2)).await.unwrap().items;
    let paid = &listed[1];
    let event = events::show(&test.app, paid.event_id).await.unwrap();
    for shown in [view(paid), view(event)] {
        assert_eq!(shown["event_type"], "order.paid");
        assert!(["ref", "commit", "sequence"].iter().all(|field| shown[field].is_null()), "{shown}");
    }
    let found = events::list(&test.app, request(json!({ "commit": "3f2a91c" })), PageRequest::first(2)).await.unwrap();
    assert!(found.items.is_empty());

    replay::redeliver(&test.app, paid.delivery_id, request(json!({}))).await.unwrap();
    assert_eq!(receiver.wait_for(3).await[2].header("x-webhook-id"), Some(paid.delivery_id.to_string().as_str()));
}
