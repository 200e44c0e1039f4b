//! The retry delays that a server logs, and the default timeout.

use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, attempts, enqueue};
use crate::world::World;

#[tokio::test]
async fn only_the_first_retries_after_a_success_are_quick() {
    let world = World::new().await;
    let _server = world.serve();
    let mut receivers = Vec::new();
    for (name, successes, then, expected) in [
        ("healthy", 1, MockResponse::HalfHead, &[true, true, true, false][..]),
        ("down", 0, MockResponse::HalfHead, &[false]),
        ("throttled", 1, MockResponse::status(429), &[false]),
        ("rejecting", 1, MockResponse::status(500), &[false]),
    ] {
        let receiver = Receiver::with_responses(vec![MockResponse::status(200); successes], then).await;
        add(&world, name, &receiver.url("/"), &[]);
        receivers.push(receiver);
        enqueue(&world, name, "1").await;
        enqueue(&world, name, "2").await;
        attempts(&world, name, "outcome", successes + expected.len()).await;
        // The log has the delays that were chosen, which do not depend on the speed of this machine.
        let log = world.log();
        let delays = log.lines().filter(|line| line.contains(name)).filter_map(|line| {
            line.split_once("retry_in_ms")?.1.split(|c: char| !c.is_ascii_digit()).find_map(|n| n.parse::<u32>().ok())
        });
        assert_eq!(delays.map(|ms| ms <= 400).take(expected.len()).collect::<Vec<_>>(), expected, "{name}\n{log}");
    }
}

#[tokio::test]
#[ignore = "long: waits for a receiver that takes 12 s"]
async fn a_receiver_slower_than_the_default_timeout_sees_one_duplicate() {
    let world = World::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_secs(12))).await;
    add(&world, "ci", &receiver.url("/"), &[]);
    enqueue(&world, "ci", "1").await;
    enqueue(&world, "ci", "2").await;
    let _server = world.serve();
    assert_eq!(attempts(&world, "ci", "outcome", 3).await, ["unanswered", "success", "success"]);
    assert_eq!(world.count("SELECT count(slow_response_at) FROM endpoints").await, 1);
}
