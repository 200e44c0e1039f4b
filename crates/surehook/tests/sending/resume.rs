//! What `endpoint resume` sends besides the pending deliveries.

use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::{add, enqueue, outcomes};
use crate::world::World;

const DISABLE: &str = "UPDATE endpoints SET state = 'paused', disabled_at = clock_timestamp(), updated_at = now()";

/// Sends a last event, which follows everything that the endpoint is owed. Returns all bodies in their order.
async fn bodies_until_last(world: &World, receiver: &Receiver) -> Vec<String> {
    world.until("the jobs", "SELECT (count(*) = 0)::integer::bigint FROM outbox_jobs WHERE state = 'running'").await;
    enqueue(world, "ci", "last").await;
    outcomes(world, "ci").await;
    receiver.requests().iter().map(Request::text).map(str::to_owned).collect()
}

#[tokio::test]
async fn a_disabled_endpoint_gets_what_it_has_missed_except_what_was_declined() {
    let world = World::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(500)], MockResponse::status(200)).await;
    add(&world, "ci", &receiver.url("/"), &["--max-attempts", "1"]);
    let _server = world.serve();
    enqueue(&world, "ci", "dead").await;
    assert_eq!(outcomes(&world, "ci").await, ["strike"]);

    world.sql.batch_execute(DISABLE).await.unwrap();
    enqueue(&world, "ci", "missed").await;
    world.run(&["endpoint", "resume", "ci"]);
    assert_eq!(bodies_until_last(&world, &receiver).await, ["dead", "dead", "missed", "last"]);

    world.sql.batch_execute(DISABLE).await.unwrap();
    enqueue(&world, "ci", "declined").await;
    world.run(&["endpoint", "resume", "ci", "--no-catch-up"]);
    world.sql.batch_execute(DISABLE).await.unwrap();
    enqueue(&world, "ci", "missed again").await;
    world.run(&["endpoint", "resume", "ci"]);
    assert_eq!(bodies_until_last(&world, &receiver).await[4..], ["missed again", "last"]);

    world.run(&["endpoint", "resume", "ci", "--catch-up"]);
    assert_eq!(bodies_until_last(&world, &receiver).await[6..], ["declined", "last"]);
}
