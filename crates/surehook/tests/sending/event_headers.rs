//! `X-Event-Type`, `X-Event-Id` and `X-Aggregate-Id`.

use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::{add, attempts, enqueue};
use crate::world::World;

fn event_headers(request: &Request) -> [&str; 3] {
    ["x-event-type", "x-event-id", "x-aggregate-id"].map(|name| request.header(name).expect(name))
}

#[tokio::test]
async fn event_headers_are_encoded_identically_for_every_way_of_sending() {
    let world = World::new().await;
    let receiver = Receiver::with_responses([400, 200, 400].map(MockResponse::status), MockResponse::status(200)).await;
    world.endpoint("ci", "*", &receiver.url("/"), &["--max-attempts", "1"]);
    let sql = "SELECT outbox_enqueue($1, $2, '{}')::text";
    let row = world.sql.query_one(sql, &[&"order.paid/v1:a_b", &" café\r\n50%+1,\x7f"]).await.unwrap();
    let _server = world.serve();
    let id = &attempts(&world, "ci", "delivery_id", 1).await[0];
    world.run(&["endpoint", "test", "ci", "--event", row.get(0)]);
    world.run(&["dlq", "replay", id]);
    world.drained().await;
    world.run(&["dlq", "replay", id, "--new-id"]);
    let new_id = &attempts(&world, "ci", "delivery_id", 3).await[2];
    world.run(&["delivery", "redeliver", new_id]);
    for request in receiver.wait_for(5).await {
        assert_eq!(event_headers(&request), ["order.paid/v1:a_b", row.get(0), "%20caf%C3%A9%0D%0A50%25%2B1%2C%7F"]);
    }
}

#[tokio::test]
async fn a_custom_header_of_the_same_name_keeps_its_value() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    add(&world, "ci", &receiver.url("/"), &["--header", "X-EVENT-type: my push", "--header", "X-Event-Id: 7"]);
    enqueue(&world, "ci", "{}").await;
    let _server = world.serve();
    let request = &receiver.wait_for(1).await[0];
    assert_eq!(event_headers(request), ["my push", "7", "ci"]);
    assert_eq!(request.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(b"x-event-type")).count(), 1);
}
