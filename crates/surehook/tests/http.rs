//! A minimal HTTP client. Starting curl costs more than most requests, and `./test` does not install it.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use surehook_testkit::DEADLINE;

/// A response. The status is 0 if the server refused or closed the connection.
#[derive(Default)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The status line and the headers.
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Sends one request to an `http://` URL, and blocks until the response is complete.
pub(crate) fn request(method: &str, url: &str, headers: &[String], body: &[u8]) -> Response {
    let location = url.strip_prefix("http://").unwrap();
    let (address, path) = location.split_once('/').unwrap_or((location, ""));
    // A response to HTTP/1.0 has no chunks, and ends with the connection.
    let mut head = format!("{method} /{path} HTTP/1.0\r\nHost: {address}\r\nContent-Length: {}\r\n", body.len());
    for header in headers {
        head += &format!("{header}\r\n");
    }
    match exchange(address, &[head.as_bytes(), b"\r\n", body].concat()) {
        Ok(text) => parse(&text).unwrap_or_default(),
        Err(error) if error.kind() == ErrorKind::WouldBlock => panic!("{url} did not respond within {DEADLINE:?}"),
        Err(_) => Response::default(),
    }
}

fn exchange(address: &str, request: &[u8]) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(request)?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

fn parse(text: &str) -> Option<Response> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some(Response { status, head: format!("{head}\r\n"), body: body.to_owned() })
}
