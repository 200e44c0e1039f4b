//! Reads large requests and sends large responses within the memory budget.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{Extensions, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt as _;
use surehook_core::listener::{BodyError, BodyLimit};
use surehook_outbox::internal::memory::{MemoryBusy, Reservation, Share};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use super::api::Problem;

/// The body, and the database driver's two copies of it.
const COPIES: usize = 3;
/// The size up to which the body of an authenticated request needs no reservation.
const UNRESERVED_API_BYTES: usize = 64 * 1024;
/// A connection that stalls keeps only a few chunks.
const CHUNK_BYTES: usize = 64 * 1024;
/// After this long, a response is aborted if others wait for its memory.
const SEND_TIME_GUARANTEED: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Where the memory for a request's body comes from.
#[derive(Clone, Copy)]
pub(crate) struct UploadLimit {
    pub(crate) body: BodyLimit,
    pub(crate) share: Share,
    /// A body of up to this size never waits.
    pub(crate) unreserved_bytes: usize,
}

/// A request's body, with the memory for its copies.
pub(crate) struct Upload {
    pub(crate) bytes: Vec<u8>,
    pub(crate) memory: Reservation,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("The server is handling too many large bodies. Try again in a moment.")]
    Busy(#[from] MemoryBusy),
}

/// An extension of every admitted request. It keeps the memory for the body until the handler has returned.
#[derive(Clone, Default)]
pub(crate) struct RequestMemory(Arc<OnceLock<Reservation>>);

impl UploadLimit {
    /// For a client that is authenticated before its body is read.
    pub(crate) const fn for_api(body: BodyLimit) -> Self {
        Self { body, share: Share::Api, unreserved_bytes: UNRESERVED_API_BYTES }
    }

    /// Reads a body. Once it proves to be large, it waits for the memory for all of it, so that it never waits while holding
    /// a part. That wait does not count towards the timeout.
    pub(crate) async fn read(self, body: Body) -> Result<Upload, UploadError> {
        let BodyLimit { bytes_max, timeout } = self.body;
        if body.size_hint().lower() > bytes_max as u64 {
            return Err(BodyError::TooLarge(bytes_max).into());
        }
        let expected = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok()).unwrap_or(bytes_max);
        let mut deadline = Instant::now() + timeout;
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        let mut memory = Reservation::default();
        while let Some(chunk) = timeout_at(deadline, chunks.next()).await.map_err(|_| BodyError::TimedOut(timeout))? {
            let chunk = chunk.map_err(|_| BodyError::Incomplete)?;
            let length = bytes.len() + chunk.len();
            if length > bytes_max {
                return Err(BodyError::TooLarge(bytes_max).into());
            }
            if length > self.unreserved_bytes && memory.is_empty() {
                let waiting_since = Instant::now();
                memory = self.share.reserve_in_time(expected * COPIES).await?;
                deadline += waiting_since.elapsed();
                bytes.reserve_exact(expected.saturating_sub(bytes.len()));
            }
            bytes.extend_from_slice(&chunk);
        }
        bytes.shrink_to_fit();
        memory.shrink_to(bytes.len() * COPIES);
        Ok(Upload { bytes, memory })
    }
}

impl Upload {
    /// Returns the bytes, and leaves their memory with the request that has these extensions.
    pub(crate) fn keep_with(self, extensions: &Extensions) -> Vec<u8> {
        if let Some(RequestMemory(kept)) = extensions.get::<RequestMemory>() {
            // A request has only one body.
            let _ = kept.set(self.memory);
        }
        self.bytes
    }
}

impl UploadError {
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Self::Body(error) => error.status(),
            Self::Busy(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl From<UploadError> for Problem {
    fn from(error: UploadError) -> Self {
        Self::new(error.status(), error.to_string())
    }
}

/// If a handler has left a reservation in the response's extensions, returns the task that sends its body and then frees
/// both. The connection itself would keep the whole body for as long as its client stalls.
pub(crate) fn detach_body(response: &mut Response) -> Option<impl Future<Output = ()> + use<>> {
    let memory = response.extensions_mut().remove::<Arc<Reservation>>().filter(|memory| !memory.is_empty())?;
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
