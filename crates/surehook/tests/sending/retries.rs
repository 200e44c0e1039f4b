//! The retry delays that a server logs.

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
