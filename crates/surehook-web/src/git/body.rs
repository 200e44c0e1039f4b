//! Reads a request body as a bounded, decompressed stream, and feeds it to Git.

use std::io;
use std::time::Duration;

use async_compression::tokio::bufread::GzipDecoder;
use axum::body::Body;
use axum::http::header::CONTENT_ENCODING;
use axum::http::{HeaderMap, StatusCode};
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _, TryStreamExt as _};
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;
use tokio_util::io::{ReaderStream, StreamReader};
use tokio_util::sync::CancellationToken;

use super::reply::Refused;

const PIECE_BYTES: usize = 64 * 1024;

/// Why a request body was not passed to Git in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BodyFault {
    #[error("the client disconnected")]
    Gone,
    #[error("the compressed request is damaged or incomplete")]
    Gzip,
    #[error("the request is larger than {0} bytes")]
    TooLarge(u64),
    #[error("timed out waiting for the request body")]
    Idle,
    #[error("the server is stopping; try again in a moment")]
    Stopping,
    #[error(
        "cannot record the push or earlier updates (is the database available?); nothing was pushed, try again in a moment"
    )]
    Unrecorded,
    #[error("another push is deleting or updating one of these refs; nothing was pushed, try again in a moment")]
    RefBusy,
    #[error("the repository was renamed, deleted or detached; nothing was pushed")]
    RepositoryGone,
    #[error("a ref that this push deletes does not exist on the server; nothing was pushed: fetch, then push again")]
    BlindDeletion,
    #[error("invalid Git request: {0}")]
    Refused(&'static str),
    #[error("{0} (limit: {1}); nothing was pushed")]
    OverLimit(&'static str, usize),
}

impl From<BodyFault> for Refused {
    fn from(fault: BodyFault) -> Self {
        let status = match fault {
            BodyFault::Gone | BodyFault::Gzip | BodyFault::Refused(_) => StatusCode::BAD_REQUEST,
            BodyFault::TooLarge(_) | BodyFault::OverLimit(..) => StatusCode::PAYLOAD_TOO_LARGE,
            BodyFault::Idle => StatusCode::REQUEST_TIMEOUT,
            BodyFault::Stopping
            | BodyFault::Unrecorded
            | BodyFault::RefBusy
            | BodyFault::RepositoryGone
            | BodyFault::BlindDeletion => {
                return Self::busy(fault.to_string());
            }
        };
        Self::new(status, fault.to_string())
    }
}

/// The pieces of a body.
pub(super) struct RequestBody {
    pieces: BoxStream<'static, Result<Bytes, BodyFault>>,
    bytes_max: u64,
    bytes_left: u64,
    idle_max: Duration,
}

/// The beginning of a body.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Opening {
    /// More bytes may follow.
    More(Bytes),
    /// The complete body.
    All(Bytes),
}

impl RequestBody {
    /// `bytes_max` applies after decompression.
    pub(super) fn new(headers: &HeaderMap, body: Body, bytes_max: u64, idle_max: Duration) -> Result<Self, Refused> {
        let encoding = headers.get(CONTENT_ENCODING).map_or(Ok("identity"), |value| value.to_str());
        let plain = body.into_data_stream();
        let pieces = match encoding {
            Ok("identity") => plain.map_err(|_| BodyFault::Gone).boxed(),
            Ok("gzip" | "x-gzip") => {
                let source = StreamReader::new(plain.map_err(|_| io::Error::other(BodyFault::Gone)));
                let mut decoder = GzipDecoder::new(source);
                decoder.multiple_members(true);
                ReaderStream::with_capacity(decoder, PIECE_BYTES).map_err(|error| gzip_fault(&error)).boxed()
            }
            _ => {
                return Err(Refused::new(
                    StatusCode::UNSUPPORTED_MEDIA_TYPE,
                    "unsupported Content-Encoding; use gzip or none",
                ));
            }
        };
        Ok(Self { pieces, bytes_max, bytes_left: bytes_max, idle_max })
    }

    /// The next non-empty chunk, or `None` at the end. Do not call it again after an error.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, BodyFault>> {
        loop {
            let Ok(piece) = tokio::time::timeout(self.idle_max, self.pieces.next()).await else {
                return Some(Err(BodyFault::Idle));
            };
            let piece = match piece? {
                Ok(piece) if piece.is_empty() => continue,
                Ok(piece) => piece,
                Err(fault) => return Some(Err(fault)),
            };
            return match self.bytes_left.checked_sub(piece.len() as u64) {
                None => Some(Err(BodyFault::TooLarge(self.bytes_max))),
                Some(left) => {
                    self.bytes_left = left;
                    Some(Ok(piece))
                }
            };
        }
    }

    /// Reads more than `bytes` bytes, or the whole body if it is shorter.
    pub(super) async fn opening(&mut self, bytes: usize) -> Result<Opening, BodyFault> {
        let mut opening = BytesMut::new();
        while opening.len() <= bytes {
            match self.next().await {
                Some(piece) => opening.extend_from_slice(&piece?),
                None => return Ok(Opening::All(opening.freeze())),
            }
        }
        Ok(Opening::More(opening.freeze()))
    }

    /// Discards the rest. The size limit does not apply, and the caller limits the time.
    async fn drain(&mut self) {
        while let Some(Ok(_)) = self.pieces.next().await {}
    }
}

fn gzip_fault(error: &io::Error) -> BodyFault {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<BodyFault>()) {
        Some(fault) => *fault,
        None => BodyFault::Gzip,
    }
}

/// How much of the body Git read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FeedEnd {
    /// All of it.
    Whole,
    /// Git closed its input early.
    ClosedByGit,
}

/// When a chunk may be passed to Git.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Forwarding {
    /// Immediately.
    Free,
    /// After [`Feed::record`] has succeeded.
    AfterRecording,
}

/// Copies one request body to Git's standard input.
pub(super) struct Feed<'a, F> {
    pub(super) body: RequestBody,
    pub(super) first: Bytes,
    pub(super) stdin: ChildStdin,
    /// Inspects each chunk before Git receives it.
    pub(super) inspect: F,
    /// Records the push. It runs at most once.
    pub(super) record: Option<BoxFuture<'a, Result<(), BodyFault>>>,
    /// Stops the feed when cancelled.
    pub(super) ending: &'a CancellationToken,
    pub(super) drain_max: Duration,
}

impl<F: FnMut(&[u8]) -> Result<Forwarding, BodyFault>> Feed<'_, F> {
    /// Feeds Git. The last chunk is withheld until the body ends normally, so that Git cannot act on a truncated or
    /// corrupt request. `on_fault` runs before Git's input is closed.
    pub(super) async fn run(mut self, on_fault: impl FnOnce(BodyFault)) -> Result<FeedEnd, BodyFault> {
        let ending = self.ending.clone();
        let fed = tokio::select! {
            biased;
            fed = self.pump() => fed,
            () = ending.cancelled() => Err(BodyFault::Stopping),
        };
        if let Err(fault) = fed {
            on_fault(fault);
            drop(self.stdin);
            return Err(fault);
        }
        drop(self.stdin);
        if fed == Ok(FeedEnd::ClosedByGit) {
            // The client reads the response only after it has finished sending.
            ending.run_until_cancelled(tokio::time::timeout(self.drain_max, self.body.drain())).await;
        }
        fed
    }

    async fn admit(&mut self, piece: &[u8]) -> Result<(), BodyFault> {
        if (self.inspect)(piece)? == Forwarding::AfterRecording
            && let Some(record) = self.record.take()
        {
            record.await?;
        }
        Ok(())
    }

    async fn pump(&mut self) -> Result<FeedEnd, BodyFault> {
        let mut held = std::mem::take(&mut self.first);
        self.admit(&held).await?;
        while let Some(piece) = self.body.next().await {
            let piece = piece?;
            self.admit(&piece).await?;
            if self.stdin.write_all(&held).await.is_err() {
                return Ok(FeedEnd::ClosedByGit);
            }
            held = piece;
        }
        // The push was never recorded, and Git might find commands that the parser did not.
        if self.record.is_some() {
            return Err(BodyFault::Refused("the command list is incomplete"));
        }
        if self.stdin.write_all(&held).await.is_err() { Ok(FeedEnd::ClosedByGit) } else { Ok(FeedEnd::Whole) }
    }
}
