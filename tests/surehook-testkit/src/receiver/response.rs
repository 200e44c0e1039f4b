//! Scripted responses and failures of the test receiver.

use std::{io::Error, time::Duration};

use bytes::BytesMut;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_util::sync::CancellationToken;

use crate::wait::simulate_delay;

/// The receiver's reaction to a recorded request.
#[derive(Clone, Debug)]
pub enum MockResponse {
    /// A valid response with a content length. The connection stays open.
    Status {
        /// The status code.
        code: u16,
        /// Further headers.
        headers: Vec<(String, String)>,
        /// The body.
        body: Vec<u8>,
    },
    /// Closes the connection cleanly without a response.
    Close,
    /// Breaks the connection (a TCP reset).
    Reset,
    /// Never responds, and keeps the connection open.
    Hang,
    /// Status 200, then one byte of the body per interval, forever.
    Drip {
        /// The time between two bytes.
        interval: Duration,
    },
    /// Status 200 and a body that never ends, as fast as it is taken.
    Endless,
    /// Sends half of the headers, then closes.
    HalfHead,
    /// Sends the headers and half of the declared body, then closes.
    HalfBody {
        /// The status code.
        code: u16,
    },
    /// Sends bytes that are not HTTP, then closes.
    Garbage,
    /// Waits, then gives the inner response.
    Delay(Duration, Box<MockResponse>),
    /// Waits until the token is cancelled, then gives the inner response.
    Held(CancellationToken, Box<MockResponse>),
    /// 302 to this URL.
    RedirectTo(String),
}

/// A connection and what was read from it beyond the last request.
pub(super) struct Connection {
    pub(super) stream: TcpStream,
    pub(super) unread: BytesMut,
    pub(super) open: bool,
}

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, unread: BytesMut::new(), open: true }
    }

    async fn close(&mut self) -> Result<(), Error> {
        self.open = false;
        self.stream.shutdown().await
    }
}

impl MockResponse {
    /// This status, no further headers, an empty body.
    pub fn status(code: u16) -> Self {
        Self::Status { code, headers: Vec::new(), body: Vec::new() }
    }

    /// This status and header.
    pub fn with_header(code: u16, name: &str, value: &str) -> Self {
        Self::Status { code, headers: vec![(name.to_owned(), value.to_owned())], body: Vec::new() }
    }

    /// Delays this response.
    #[must_use]
    pub fn after(self, delay: Duration) -> Self {
        Self::Delay(delay, Box::new(self))
    }

    /// Holds this response back until `release` is cancelled.
    #[must_use]
    pub fn held_until(self, release: &CancellationToken) -> Self {
        Self::Held(release.clone(), Box::new(self))
    }

    pub(super) async fn perform(self, connection: &mut Connection) -> Result<(), Error> {
        let mut response = self;
        // A sender that disconnects during the wait is noticed, as a real server would.
        loop {
            response = match response {
                Self::Delay(delay, next) => tokio::select! {
                    () = simulate_delay(delay) => *next,
                    () = gone(connection) => return connection.close().await,
                },
                Self::Held(release, next) => tokio::select! {
                    () = release.cancelled() => *next,
                    () = gone(connection) => return connection.close().await,
                },
                _ => break,
            };
        }
        match response {
            Self::Status { code, headers, body } => {
                let mut bytes = head(code, &headers, Some(body.len()));
                bytes.extend_from_slice(&body);
                connection.stream.write_all(&bytes).await
            }
            Self::RedirectTo(url) => {
                let headers = [("Location".to_owned(), url)];
                connection.stream.write_all(&head(302, &headers, Some(0))).await
            }
            Self::Close => connection.close().await,
            Self::Reset => {
                connection.open = false;
                rustix::net::sockopt::set_socket_linger(&connection.stream, Some(Duration::ZERO)).map_err(Error::from)
            }
            Self::Hang => {
                gone(connection).await;
                connection.close().await
            }
            Self::Drip { interval } => {
                connection.stream.write_all(&head(200, &[], Some(1 << 40))).await?;
                loop {
                    simulate_delay(interval).await;
                    connection.stream.write_all(b".").await?;
                }
            }
            Self::Endless => {
                connection.stream.write_all(&head(200, &[], None)).await?;
                loop {
                    connection.stream.write_all(&[b'.'; 4096]).await?;
                }
            }
            Self::HalfHead => {
                connection.stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Ty").await?;
                connection.close().await
            }
            Self::HalfBody { code } => {
                let mut bytes = head(code, &[], Some(1000));
                bytes.extend_from_slice(&[b'.'; 500]);
                connection.stream.write_all(&bytes).await?;
                connection.close().await
            }
            Self::Garbage => {
                connection.stream.write_all(b"\x00\xffSSH-2.0-not the server that you look for\r\n\r\n").await?;
                connection.close().await
            }
            Self::Delay(..) | Self::Held(..) => unreachable!("the loop above unwraps these"),
        }
    }
}

/// Resolves when the other side has closed or broken the connection; what it sends meanwhile is kept for later.
async fn gone(connection: &mut Connection) {
    while let Ok(1..) = connection.stream.read_buf(&mut connection.unread).await {}
}

fn head(code: u16, headers: &[(String, String)], length: Option<usize>) -> Vec<u8> {
    let reason =
        http::StatusCode::from_u16(code).ok().and_then(|status| status.canonical_reason()).unwrap_or("Scripted");
    let mut head = format!("HTTP/1.1 {code} {reason}\r\n");
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    match length {
        // These have no body, and a length would be wrong.
        _ if code < 200 || code == 204 || code == 304 => {}
        Some(length) => head.push_str(&format!("Content-Length: {length}\r\n")),
        None => head.push_str("Connection: close\r\n"),
    }
    head.push_str("\r\n");
    head.into_bytes()
}
