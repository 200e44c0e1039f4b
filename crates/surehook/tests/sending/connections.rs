//! Address selection, and the lifetime of a connection.

use std::time::{Duration, Instant};

use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio::net::{TcpSocket, TcpStream};

use super::tls::{can_mount, worker_with_mount};
use super::{add, enqueue};
use crate::world::World;

#[tokio::test]
async fn an_address_that_drops_packets_does_not_use_up_the_timeout() {
    if !can_mount() {
        return;
    }
    let world = World::new().await;
    // A listener whose queue is full ignores further connection requests.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let full = socket.listen(0).unwrap();
    let port = full.local_addr().unwrap().port();
    let _queued = TcpStream::connect(full.local_addr().unwrap()).await.unwrap();
    let receiver = Receiver::start_at(([127, 0, 0, 2], port).into(), |_| MockResponse::status(200)).await;
    let hosts = world.data().join("hosts");
    std::fs::write(&hosts, "127.0.0.1 ci.test\n127.0.0.2 ci.test\n").unwrap();
    add(&world, "ci", &format!("http://ci.test:{port}/"), &["--timeout", "2s"]);
    enqueue(&world, "ci", "{}").await;
    let _worker = worker_with_mount(&world, &hosts, "/etc/hosts");
    assert_eq!(receiver.wait_for(1).await[0].header("host").unwrap(), format!("ci.test:{port}"));
}

#[tokio::test]
#[ignore = "long: keeps a connection busy for a minute"]
async fn a_busy_connection_is_replaced_after_a_minute() {
    let world = World::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_secs(2))).await;
    add(&world, "ci", &receiver.url("/"), &[]);
    let _server = world.serve();
    let started = Instant::now();
    while receiver.connections() < 2 {
        assert!(receiver.requests().len() < 35, "the first connection is still in use");
        enqueue(&world, "ci", "{}").await;
        world.drained().await;
    }
    assert!(started.elapsed() >= Duration::from_secs(60), "the connection was not reused");
}
