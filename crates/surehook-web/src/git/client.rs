//! Streams a Git process's output to the client. The status is sent with the first byte, and the response is aborted
//! unless the writer ends it explicitly.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures_util::stream;
use tokio::sync::{mpsc, oneshot};

use super::reply::{self, Refused};

const PIECES_AHEAD: usize = 4;

/// The writing end of a response.
pub(super) struct Client {
    head: Option<oneshot::Sender<Result<(), Refused>>>,
    pieces: mpsc::Sender<Bytes>,
    is_whole: Arc<AtomicBool>,
    stall_max: Duration,
    presence: Presence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Presence {
    Connected,
    /// The client disconnected or stopped reading.
    Gone,
}

/// The request handler's end of a response.
pub(super) struct PendingResponse {
    head: oneshot::Receiver<Result<(), Refused>>,
    pieces: mpsc::Receiver<Bytes>,
    is_whole: Arc<AtomicBool>,
}

/// The error that aborts the connection during a response.
#[derive(Debug, thiserror::Error)]
#[error("the response was aborted")]
struct Aborted;

/// Creates the two ends of a response.
pub(super) fn pair(stall_max: Duration) -> (Client, PendingResponse) {
    let (head_sender, head) = oneshot::channel();
    let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
    let is_whole = Arc::new(AtomicBool::new(false));
    let client = Client {
        head: Some(head_sender),
        pieces: sender,
        is_whole: Arc::clone(&is_whole),
        stall_max,
        presence: Presence::Connected,
    };
    (client, PendingResponse { head, pieces, is_whole })
}

impl Client {
    /// Sends bytes, preceded by status 200 the first time. Does nothing if the client is gone.
    pub(super) async fn send(&mut self, bytes: Bytes) -> Presence {
        if self.presence == Presence::Gone || bytes.is_empty() {
            return self.presence;
        }
        self.begin();
        let sent = tokio::time::timeout(self.stall_max, self.pieces.send(bytes)).await;
        if sent.is_err() {
            tracing::warn!("aborted a Git response, because its client has read nothing for {:?}", self.stall_max);
        }
        if !matches!(sent, Ok(Ok(()))) {
            self.presence = Presence::Gone;
        }
        self.presence
    }

    /// Whether the status has been sent.
    pub(super) fn has_begun(&self) -> bool {
        self.head.is_none()
    }

    /// Ends the response normally.
    pub(super) fn end(mut self) {
        self.begin();
        if self.presence == Presence::Connected {
            self.is_whole.store(true, Ordering::Release);
        }
    }

    /// Sends an error status, or aborts the connection if a status was already sent.
    pub(super) fn refuse(mut self, refused: Refused) {
        if let Some(head) = self.head.take() {
            let _ = head.send(Err(refused));
        }
    }

    /// Resolves when the client disconnects.
    pub(super) async fn gone(&self) {
        self.pieces.closed().await;
    }

    fn begin(&mut self) {
        if let Some(head) = self.head.take() {
            let _ = head.send(Ok(()));
        }
    }
}

impl PendingResponse {
    /// Waits for the first byte or a rejection. If the writer stops or panics without calling [`Client::end`], the
    /// connection is aborted, which Git clients report as a failure.
    pub(super) async fn response(self, content_type: &str) -> Result<Response<Body>, Refused> {
        match self.head.await {
            Ok(Ok(())) => {}
            Ok(Err(refused)) => return Err(refused),
            Err(_) => return Err(Refused::internal("the request could not be served")),
        }
        let state = (self.pieces, self.is_whole, false);
        let body = stream::unfold(state, |(mut pieces, is_whole, has_ended)| async move {
            if has_ended {
                return None;
            }
            match pieces.recv().await {
                Some(piece) => Some((Ok(piece), (pieces, is_whole, false))),
                None if is_whole.load(Ordering::Acquire) => None,
                None => Some((Err(Aborted), (pieces, is_whole, true))),
            }
        });
        Ok(reply::from_git(content_type, Body::from_stream(body)))
    }
}
