//! The recording receiver, spoken to over plain TCP and by hyper's client.

use std::{io::ErrorKind, time::Duration};

use futures_util::FutureExt as _;
use http_body_util::{BodyExt as _, Full};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_util::sync::CancellationToken;

/// Sends one request and reads until the connection ends.
async fn exchange(receiver: &Receiver) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(receiver.address()).await?;
    stream.write_all(b"POST /hook HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nhi").await?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

#[tokio::test]
async fn requests_are_recorded_verbatim_and_connections_are_reused() {
    let receiver =
        Receiver::with_responses([MockResponse::status(202)], MockResponse::with_header(409, "X-Seen", "yes")).await;
    let mut stream = TcpStream::connect(receiver.address()).await.unwrap();
    let first = b"POST /a?b=%20 HTTP/1.1\r\nX-OdD: 1 \r\nx-odd: \xff\r\nContent-Length: 4\r\n\r\n\x00\r\n\xff";
    let second = b"PUT /c HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2;x=y\r\nde\r\n0\r\n\r\n";
    stream.write_all(first).await.unwrap();
    stream.write_all(second).await.unwrap();
    let requests = receiver.wait_for(2).await;
    assert_eq!(requests[0].method, "POST");
    assert_eq!(requests[0].path, "/a?b=%20");
    assert_eq!(requests[0].headers[0], ("X-OdD".into(), "1".into()));
    assert_eq!(requests[0].headers[1], ("x-odd".into(), b"\xff".as_slice().into()));
    assert_eq!(&requests[0].body[..], b"\x00\r\n\xff");
    assert_eq!(requests[1].text(), "abcde");
    assert_eq!((requests[0].connection, requests[1].connection, receiver.connections()), (0, 0, 1));
    stream.shutdown().await.unwrap();
    let mut responses = String::new();
    stream.read_to_string(&mut responses).await.unwrap();
    assert!(responses.starts_with("HTTP/1.1 202 Accepted\r\n"), "{responses}");
    assert!(responses.contains("HTTP/1.1 409 Conflict\r\nX-Seen: yes\r\n"), "{responses}");
}

#[tokio::test]
async fn scripted_failures_behave_as_documented() {
    let script = [
        MockResponse::Close,
        MockResponse::Reset,
        MockResponse::HalfHead,
        MockResponse::HalfBody { code: 200 },
        MockResponse::Garbage,
    ];
    let receiver = Receiver::with_responses(script, MockResponse::Hang).await;
    assert_eq!(exchange(&receiver).await.unwrap(), "");
    assert_eq!(exchange(&receiver).await.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(exchange(&receiver).await.unwrap(), "HTTP/1.1 200 OK\r\nContent-Ty");
    let half = exchange(&receiver).await.unwrap();
    assert!(half.contains("Content-Length: 1000") && half.matches('.').count() == 501, "{half}");
    assert!(exchange(&receiver).await.unwrap().contains("SSH"));
    let mut hanging = TcpStream::connect(receiver.address()).await.unwrap();
    hanging.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    receiver.wait_for(6).await;
    receiver.respond_to_all(MockResponse::Endless);
    let mut stream = TcpStream::connect(receiver.address()).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut much = vec![0; 1 << 20];
    stream.read_exact(&mut much).await.unwrap();
    receiver.respond_to_all(MockResponse::Drip { interval: Duration::from_millis(1) });
    let mut stream = TcpStream::connect(receiver.address()).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut some = vec![0; 100];
    stream.read_exact(&mut some).await.unwrap();
    assert!(hanging.read_u8().now_or_never().is_none(), "it still hangs after two later responses");
    let address = receiver.address();
    drop(receiver);
    assert!(hanging.read_u8().await.is_err(), "dropping the receiver closes its connections");
    // A child process that another test is starting can hold the listener until its exec.
    let refused = async || TcpStream::connect(address).await.is_err().then_some(());
    surehook_testkit::eventually(Duration::from_secs(30), refused).await;
}

#[tokio::test(flavor = "current_thread")]
async fn receiver_responds_while_the_test_thread_is_blocked() {
    let receiver = Receiver::accepting().await;
    let response = crate::blocking_exchange(receiver.address(), "GET / HTTP/1.1\r\nConnection: close\r\n\r\n");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(receiver.requests().len(), 1);
}

#[tokio::test]
async fn held_response_is_sent_only_after_its_release() {
    let release = CancellationToken::new();
    let receiver = Receiver::with_responses([MockResponse::Garbage.held_until(&release)], MockResponse::Close).await;
    let mut held = TcpStream::connect(receiver.address()).await.unwrap();
    held.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    receiver.wait_for(1).await;
    assert_eq!(exchange(&receiver).await.unwrap(), "");
    assert!(held.read_u8().now_or_never().is_none(), "a later request has overtaken it");
    release.cancel();
    assert_eq!(held.read_u8().await.unwrap(), 0);
}

#[tokio::test]
async fn hyper_client_accepts_the_responses() {
    let receiver = Receiver::start(|request| match request.path.as_str() {
        "/slow" => MockResponse::status(204).after(Duration::from_millis(20)),
        _ => MockResponse::RedirectTo("http://elsewhere.test/".to_owned()),
    })
    .await;
    let executor = hyper_util::rt::TokioExecutor::new();
    #[expect(clippy::disallowed_methods, reason = "a client for this test")]
    let client = hyper_util::client::legacy::Client::builder(executor).build_http();
    let ask = async |path: &str| {
        let request = http::Request::post(receiver.url(path)).body(Full::new("body".into()));
        client.request(request.unwrap() as http::Request<Full<bytes::Bytes>>).await.unwrap()
    };
    let slow = ask("/slow").await;
    assert_eq!(slow.status(), 204);
    assert!(slow.into_body().collect().await.unwrap().to_bytes().is_empty());
    let moved = ask("/moved").await;
    assert_eq!(moved.headers()["location"], "http://elsewhere.test/");
    assert_eq!(receiver.requests()[1].text(), "body");
    assert_eq!(receiver.in_flight_max(), 1);
}
