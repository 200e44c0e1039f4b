//! Reads large requests and sends large responses within the memory budget.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody as _};
use axum::http::{StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt as _;
use surehook_app::AppError;
use surehook_core::listener::{BodyError, BodyLimit};
use surehook_runtime::admission::{self, MemoryRefusal};
use surehook_runtime::memory::{Reservation, Share};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use super::problem::Problem;

/// The size up to which the body of an authenticated request is not charged.
const SMALL_REQUEST_BYTES: usize = 64 * 1024;
/// The size up to which a hook never waits, so that large uploads cannot keep ordinary webhooks out.
const SMALL_HOOK_BYTES: usize = 1024 * 1024;
/// A connection that stalls keeps only a few chunks.
const CHUNK_BYTES: usize = 64 * 1024;
/// After this long, a response is aborted if others wait for its memory.
const SEND_TIME_GUARANTEED: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A hook's body, with the memory for its copies.
pub(crate) struct HookBody {
    pub(crate) bytes: Vec<u8>,
    _memory: Reservation,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("Cannot read the body: {0}.")]
    Memory(#[from] MemoryRefusal),
}

/// A body that is being read.
struct Upload {
    limit: BodyLimit,
    /// The declared length, or else the limit.
    expected_bytes: usize,
    /// The time that is left. It does not run while the request waits for memory.
    time_left: Duration,
    chunks: BodyDataStream,
    bytes: Vec<u8>,
}

/// Reads the body of an authenticated client, and charges the request for it.
pub(crate) async fn read_charged(limit: BodyLimit, body: Body) -> Result<Vec<u8>, UploadError> {
    let mut upload = Upload::new(limit, body)?;
    if !upload.read_within(SMALL_REQUEST_BYTES).await? {
        admission::make_room(admission::cost(upload.expected_bytes, 0)).await?;
        upload.read_rest().await?;
        admission::charge_patiently(admission::cost(upload.bytes.len(), 0)).await?;
    }
    Ok(upload.bytes)
}

/// Reads a hook, which is kept before it is verified.
pub(crate) async fn read_hook(limit: BodyLimit, body: Body) -> Result<HookBody, UploadError> {
    let mut upload = Upload::new(limit, body)?;
    let mut memory = Reservation::default();
    if !upload.read_within(SMALL_HOOK_BYTES).await? {
        // It waits for the memory for the whole body, so that it never waits while holding a part.
        let reserved = Share::Hooks.reserve_in_time(admission::cost(upload.expected_bytes, 0)).await;
        memory = reserved.map_err(|_| MemoryRefusal::Busy)?;
        upload.read_rest().await?;
        memory.shrink_to(admission::cost(upload.bytes.len(), 0));
    }
    Ok(HookBody { bytes: upload.bytes, _memory: memory })
}

impl Upload {
    fn new(limit: BodyLimit, body: Body) -> Result<Self, BodyError> {
        if body.size_hint().lower() > limit.bytes_max as u64 {
            return Err(BodyError::TooLarge(limit.bytes_max));
        }
        let declared = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        Ok(Self {
            limit,
            expected_bytes: declared.unwrap_or(limit.bytes_max),
            time_left: limit.timeout,
            chunks: body.into_data_stream(),
            bytes: Vec::new(),
        })
    }

    /// Returns true at the end of the body, and false once it has more than `bytes`.
    async fn read_within(&mut self, bytes: usize) -> Result<bool, BodyError> {
        let BodyLimit { bytes_max, timeout } = self.limit;
        let deadline = Instant::now() + self.time_left;
        while self.bytes.len() <= bytes {
            let chunk = timeout_at(deadline, self.chunks.next()).await.map_err(|_| BodyError::TimedOut(timeout))?;
            let Some(chunk) = chunk else {
                self.bytes.shrink_to_fit();
                return Ok(true);
            };
            let chunk = chunk.map_err(|_| BodyError::Incomplete)?;
            if self.bytes.len() + chunk.len() > bytes_max {
                return Err(BodyError::TooLarge(bytes_max));
            }
            self.bytes.extend_from_slice(&chunk);
        }
        self.time_left = deadline.saturating_duration_since(Instant::now());
        Ok(false)
    }

    async fn read_rest(&mut self) -> Result<(), BodyError> {
        self.bytes.reserve_exact(self.expected_bytes.saturating_sub(self.bytes.len()));
        self.read_within(usize::MAX).await.map(drop)
    }
}

impl UploadError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Body(error) => error.status(),
            Self::Memory(refusal) => crate::status_of(&AppError::from(*refusal)),
        }
    }
}

impl From<UploadError> for Problem {
    fn from(error: UploadError) -> Self {
        Self::new(error.status(), error.to_string())
    }
}

/// If a response holds memory, returns the task that sends its body and then frees both. The connection itself would
/// keep the whole body for as long as its client stalls.
pub(crate) fn detach_body(response: &mut Response, memory: Reservation) -> Option<impl Future<Output = ()> + use<>> {
    if memory.is_empty() {
        return None;
    }
    // The length lets the client detect a response that was aborted.
    let length = response.body().size_hint().exact()?;
    response.headers_mut().entry(header::CONTENT_LENGTH).or_insert(length.into());
    let (sender, mut receiver) = mpsc::channel::<Result<Bytes, Infallible>>(1);
    let chunks = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
    let mut parts = std::mem::replace(response.body_mut(), Body::from_stream(chunks)).into_data_stream();
    let sending = async move {
        while let Some(Ok(part)) = parts.next().await {
            for chunk in part.chunks(CHUNK_BYTES) {
                if sender.send(Ok(Bytes::copy_from_slice(chunk))).await.is_err() {
                    return;
                }
            }
        }
    };
    Some(async move {
        tokio::select! {
            () = sending => {}
            () = until_needed(&memory) => tracing::warn!(length, "aborted a large response, because its client is slow and others wait"),
        }
    })
}

async fn until_needed(memory: &Reservation) {
    sleep(SEND_TIME_GUARANTEED).await;
    while !memory.is_contended() {
        sleep(CHECK_EVERY).await;
    }
}
