//! Connection reuse, address selection and loosely formed responses.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use surehook_testkit::receiver::{MockResponse, Receiver, read_request};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::tls::{can_mount, worker_with_mount};
use super::{FAST_RETRIES, add, attempts, enqueue, outcomes};
use crate::world::{DEADLINE, World, block_on};

#[tokio::test]
async fn a_reused_connection_that_closes_without_a_response_is_replaced_within_the_attempt() {
    let world = World::new().await;
    let _server = world.serve();
    let status = MockResponse::status;
    for (name, responses, expected) in [
        ("closed", vec![MockResponse::Close], &["success"][..]),
        ("reset", vec![MockResponse::Reset], &["success"]),
        ("processed", vec![MockResponse::Close, status(409)], &["conflict"]),
        ("twice", vec![MockResponse::Close, MockResponse::Close], &["unanswered", "success"]),
        ("begun", vec![MockResponse::HalfHead], &["unanswered", "success"]),
    ] {
        let receiver = Receiver::with_responses([status(200)].into_iter().chain(responses), status(200)).await;
        add(&world, name, &receiver.url("/"), FAST_RETRIES);
        enqueue(&world, name, "1").await;
        enqueue(&world, name, "2").await;
        assert_eq!(outcomes(&world, name).await[1..], *expected, "{name}");
        assert_eq!(receiver.requests()[..3].iter().map(|request| request.connection).collect::<Vec<_>>(), [0, 0, 1]);
    }
}

/// Starts a thread that sends each response verbatim on a new connection, and returns its URL.
fn raw_receiver(responses: Vec<String>) -> String {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        block_on(async {
            let listener = TcpListener::from_std(listener).unwrap();
            for response in responses {
                let (mut stream, _) = tokio::time::timeout(DEADLINE, listener.accept()).await.unwrap().unwrap();
                read_request(&mut stream, &mut BytesMut::new()).await.unwrap();
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });
    });
    url
}

#[tokio::test]
async fn the_status_of_a_loosely_formed_response_counts() {
    let world = World::new().await;
    let many_headers = format!("HTTP/1.1 200 OK\r\n{}\r\n", "Set-Cookie: a=b\r\n".repeat(500));
    let responses = [
        ("HTTP/1.1 200 OK\r\nX-Folded: a\r\n b\r\n\r\n", "200"),
        ("HTTP/1.1 201 OK\r\nName : value\r\n\r\n", "201"),
        ("HTTP/1.1 200 OK\r\nBad Name: value\r\nno colon\r\n\r\n", "200"),
        ("HTTP/1.0 202\nServer: script\n\nqueued", "202"),
        ("HTTP/1.1  200  OK\r\n\r\n", "200"),
        ("HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", "200"),
        ("HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", "200"),
        (&many_headers, "200"),
        ("HTTP/1.1 500 Oops\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nno", "500"),
    ];
    let url = raw_receiver(responses.map(|(response, _)| response.to_owned()).into());
    add(&world, "ci", &url, &["--max-attempts", "1"]);
    let _server = world.serve();
    for (n, (response, status)) in responses.into_iter().enumerate() {
        enqueue(&world, "ci", "{}").await;
        assert_eq!(attempts(&world, "ci", "status_code", n + 1).await[n], status, "{response:?}");
    }
}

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
