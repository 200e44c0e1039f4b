//! Sends signed hooks, and logs their deliveries.

use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use parking_lot::Mutex;
use sha2::Sha256;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Dialect, State};
use crate::DEADLINE;

/// GitHub Enterprise Server sends them with every hook: "Delivery headers" in github/docs, `webhook-events-and-payloads.md`.
const ENTERPRISE_HEADERS: &str = "X-GitHub-Enterprise-Host: 127.0.0.1\r\nX-GitHub-Enterprise-Version: 3.19.0";

/// One attempt to deliver a hook.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Identifies the attempt.
    pub id: i64,
    /// The value of the delivery header.
    pub guid: String,
    /// The value of the event header.
    pub event: String,
    /// The exact bytes.
    pub body: Vec<u8>,
    /// The status of the response, or 0 if there was none.
    pub status: u16,
    /// Whether an earlier attempt had the same `guid`.
    pub is_redelivery: bool,
    /// When the attempt started.
    pub delivered_at: Timestamp,
}

pub(super) async fn send(
    state: &Mutex<State>,
    guid: String,
    event: String,
    body: Vec<u8>,
    is_redelivery: bool,
) -> Delivery {
    let (dialect, (url, secret), delivered_at) = {
        let state = state.lock();
        (state.dialect, state.hook.clone().expect("set_hook was called"), state.now())
    };
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).expect("any key is valid");
    mac.update(&body);
    let signature = hex::encode(mac.finalize().into_bytes());
    let github =
        format!("X-GitHub-Event: {event}\r\nX-GitHub-Delivery: {guid}\r\nX-Hub-Signature-256: sha256={signature}");
    let headers = match dialect {
        Dialect::Github => format!(
            "{github}\r\n{ENTERPRISE_HEADERS}\r\nX-GitHub-Hook-Installation-Target-Type: {}",
            state.lock().hook_source
        ),
        Dialect::Gitea => format!(
            "{github}\r\nX-Gitea-Event: {event}\r\nX-Gitea-Event-Type: {event}\r\nX-Gitea-Delivery: {guid}\r\nX-Gitea-Signature: {signature}\r\n\
             X-Gitea-Hook-Installation-Target-Type: {}",
            state.lock().hook_source
        ),
        Dialect::Gitlab => format!(
            "X-Gitlab-Event: {event}\r\nIdempotency-Key: {guid}\r\nX-Gitlab-Event-UUID: {guid}\r\nX-Gitlab-Token: {secret}"
        ),
    };
    let status = tokio::time::timeout(DEADLINE, post(&url, &headers, &body)).await.ok().flatten().unwrap_or(0);
    let mut state = state.lock();
    let delivery = Delivery { id: state.next_id(), guid, event, body, status, is_redelivery, delivered_at };
    state.deliveries.push(delivery.clone());
    delivery
}

async fn post(url: &str, headers: &str, body: &[u8]) -> Option<u16> {
    let (host, path) = url.strip_prefix("http://").and_then(|rest| rest.split_once('/')).expect("an http:// URL");
    let head = format!(
        "POST /{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n{headers}\r\n\r\n",
        body.len()
    );
    let mut stream = TcpStream::connect(host).await.ok()?;
    // A server may respond before it has read the body.
    let _ = stream.write_all(&[head.as_bytes(), body].concat()).await;
    let mut start = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut start).await.ok()?;
    String::from_utf8_lossy(&start).rsplit(' ').next()?.parse().ok()
}
