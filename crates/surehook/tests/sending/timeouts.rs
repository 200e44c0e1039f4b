//! The default time limits of an attempt.

use std::time::Duration;

use surehook_core::config::file::Config;
use surehook_outbox::WorkerSettings;
use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use tokio::net::TcpListener;

use super::{add, attempts, enqueue};
use crate::world::World;

/// Longer than a connection may take.
const DEPLOYMENT: Duration = Duration::from_secs(12);

#[tokio::test]
async fn a_slow_receiver_gets_each_webhook_once_and_only_connecting_is_limited_to_ten_seconds() {
    let world = World::new().await;
    let slow = Receiver::with_responses([MockResponse::status(200).after(DEPLOYMENT)], MockResponse::status(200)).await;
    add(&world, "deploy", &slow.url("/"), &[]);
    enqueue(&world, "deploy", "A").await;
    enqueue(&world, "deploy", "B").await;
    // It never answers the TLS handshake.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    add(&world, "silent", &format!("https://{}/", silent.local_addr().unwrap()), &[]);
    enqueue(&world, "silent", "A").await;

    let _server = world.serve();
    assert_eq!(attempts(&world, "deploy", "outcome", 2).await, ["success"; 2]);
    assert_eq!(Vec::from_iter(slow.requests().iter().map(Request::text)), ["A", "B"]);
    assert_eq!(attempts(&world, "silent", "error", 1).await[0], "no connection within 10s");
}

#[tokio::test]
async fn a_shutdown_waits_longer_than_an_attempt() {
    let world = World::new().await;
    add(&world, "deploy", "http://127.0.0.1:9/", &[]);
    let timeout_ms = world.json(&["endpoint", "show", "deploy"])["timeout_ms"].as_u64().unwrap();
    for grace in [Config::default().grace(), WorkerSettings::default().grace] {
        assert!(grace > Duration::from_millis(timeout_ms), "{grace:?}");
    }
}
