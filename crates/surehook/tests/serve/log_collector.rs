//! A service whose standard error is a socket, as under systemd.

use std::io::read_to_string;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use rustix::net::{SendFlags, send};
use surehook_testkit::receiver::Receiver;

use crate::world::{Running, World};

fn serve(world: &World, log: UnixStream) -> Running {
    let arguments = ["serve", "--listen", "127.0.0.1:0"];
    let filter = ("SUREHOOK_LOG", "surehook=debug,info");
    world.start_to(OwnedFd::from(log).into(), &world.database_url, &arguments, &[filter])
}

#[tokio::test]
async fn a_collector_that_stops_reading_blocks_neither_deliveries_nor_the_exit() {
    let (world, receiver) = (World::new().await, Receiver::accepting().await);
    world.endpoint("all", "*", &receiver.url("/"), &[]);
    let (_collector, log) = UnixStream::pair().unwrap();
    let mut server = serve(&world, log.try_clone().unwrap());
    // Once the socket is full, the server's next write blocks.
    while send(&log, b"\n", SendFlags::DONTWAIT).is_ok() {}

    let publish = "SELECT outbox_enqueue('Happened', 'key', '{}') FROM generate_series(1, 20)";
    world.sql.batch_execute(publish).await.unwrap();
    receiver.wait_for(20).await;
    assert!(server.get("/metrics").await.1.contains("surehook_log_lines_dropped_total 0"));

    server.signal("TERM");
    assert_eq!(server.ended().await, Some(0));
}

#[tokio::test]
async fn a_collector_that_reads_gets_the_last_line() {
    let world = World::new().await;
    let (collector, log) = UnixStream::pair().unwrap();
    let collected = std::thread::spawn(move || read_to_string(collector).unwrap());
    let mut server = serve(&world, log);

    server.signal("TERM");
    assert_eq!(server.ended().await, Some(0));
    let text = collected.join().unwrap();
    assert!(text.contains("INFO stopped"), "{text}");
}
