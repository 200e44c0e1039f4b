//! Connection reuse and loosely formed responses.

use bytes::BytesMut;
use serde_json::json;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver, read_request};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use super::{add, attempts, enqueue, fast_retries, outcomes};

#[tokio::test]
async fn a_reused_connection_that_closes_without_a_response_is_replaced_within_the_attempt() {
    let app = TestApp::new().await;
    let _worker = app.start_worker();
    let status = MockResponse::status;
    for (name, responses, expected) in [
        ("closed", vec![MockResponse::Close], &["success"][..]),
        ("reset", vec![MockResponse::Reset], &["success"]),
        ("processed", vec![MockResponse::Close, status(409)], &["conflict"]),
        ("twice", vec![MockResponse::Close, MockResponse::Close], &["unanswered", "success"]),
        ("begun", vec![MockResponse::HalfHead], &["unanswered", "success"]),
    ] {
        let receiver = Receiver::with_responses([status(200)].into_iter().chain(responses), status(200)).await;
        add(&app, name, &receiver.url("/"), fast_retries()).await;
        enqueue(&app, name, "1").await;
        enqueue(&app, name, "2").await;
        assert_eq!(outcomes(&app, name).await[1..], *expected, "{name}");
        assert_eq!(receiver.requests()[..3].iter().map(|request| request.connection).collect::<Vec<_>>(), [0, 0, 1]);
    }
}

/// Starts a task that sends each response verbatim on a new connection, and returns its URL.
async fn raw_receiver(responses: Vec<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for response in responses {
            let (mut stream, _) = listener.accept().await.unwrap();
            read_request(&mut stream, &mut BytesMut::new()).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    url
}

#[tokio::test]
async fn the_status_of_a_loosely_formed_response_counts() {
    let app = TestApp::new().await;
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
    let url = raw_receiver(responses.map(|(response, _)| response.to_owned()).into()).await;
    add(&app, "ci", &url, json!({ "max_attempts": 1 })).await;
    let _worker = app.start_worker();
    for (n, (response, status)) in responses.into_iter().enumerate() {
        enqueue(&app, "ci", "{}").await;
        assert_eq!(attempts(&app, "ci", "status_code", n + 1).await[n], status, "{response:?}");
    }
}
