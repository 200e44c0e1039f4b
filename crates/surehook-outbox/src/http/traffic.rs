//! Observes a connection below hyper, which does not report how far a failed exchange got, and limits the
//! memory of only one connection.

use std::io::{Error, IoSlice, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::StatusCode;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Enough of a response to hold its version and status.
const PREFIX_BYTES_MAX: usize = 32;
/// Enough for an ordinary head and the stored part of a body. Reading more needs a permit.
const SMALL_RESPONSE_BYTES_MAX: usize = 32 * 1024;

/// The progress of the current exchange on a connection. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Traffic(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    response_prefix: Vec<u8>,
    response_bytes: usize,
    is_write_blocked: bool,
    large_heads: Option<Arc<Semaphore>>,
    is_large: bool,
    permit: Option<OwnedSemaphorePermit>,
}

impl Traffic {
    /// With `large_heads`, a large response fails unless it gets a permit, which lasts until every clone is dropped.
    pub(super) fn new(large_heads: Option<Arc<Semaphore>>) -> Self {
        Self(Arc::new(Mutex::new(State { large_heads, ..State::default() })))
    }

    pub(super) fn begin_exchange(&self) {
        let mut state = self.0.lock();
        state.response_prefix.clear();
        state.response_bytes = 0;
    }

    /// Whether a response has needed a permit.
    pub(super) fn is_large(&self) -> bool {
        self.0.lock().is_large
    }

    pub(super) fn has_response_begun(&self) -> bool {
        !self.0.lock().response_prefix.is_empty()
    }

    /// Whether the operating system has taken the whole request. hyper writes until it is done or blocked.
    pub(super) fn is_request_written(&self) -> bool {
        !self.0.lock().is_write_blocked
    }

    /// The final status that the response starts with, however malformed the rest is.
    pub(super) fn status(&self) -> Option<StatusCode> {
        let state = self.0.lock();
        let line = state.response_prefix.split(|byte| *byte == b'\n').next()?;
        let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
        words.next()?.get(..5).filter(|protocol| protocol.eq_ignore_ascii_case(b"HTTP/"))?;
        StatusCode::from_bytes(words.next()?).ok().filter(|status| !status.is_informational())
    }

    /// It does not wait for a permit, because receivers that hang could keep them all.
    fn admit_read(&self) -> Result<()> {
        let mut state = self.0.lock();
        if state.response_bytes <= SMALL_RESPONSE_BYTES_MAX || state.permit.is_some() {
            return Ok(());
        }
        let Some(large_heads) = state.large_heads.clone() else { return Ok(()) };
        state.is_large = true;
        let permit = large_heads.try_acquire_owned().map_err(|_| Error::other("too many large responses at once"))?;
        state.permit = Some(permit);
        Ok(())
    }

    fn record_write<T>(&self, poll: Poll<T>) -> Poll<T> {
        self.0.lock().is_write_blocked = poll.is_pending();
        poll
    }
}

/// A stream that reports to a [`Traffic`].
pub(super) struct Observed<S> {
    pub(super) stream: S,
    pub(super) traffic: Traffic,
}

impl<S: AsyncRead + Unpin> AsyncRead for Observed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        self.traffic.admit_read()?;
        let before = buffer.filled().len();
        std::task::ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let mut state = self.traffic.0.lock();
        state.response_bytes = state.response_bytes.saturating_add(buffer.filled().len() - before);
        let prefix = &mut state.response_prefix;
        let room = PREFIX_BYTES_MAX - prefix.len();
        prefix.extend(buffer.filled()[before..].iter().take(room));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Observed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.traffic.record_write(poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        let poll = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.traffic.record_write(poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let poll = Pin::new(&mut self.stream).poll_flush(cx);
        self.traffic.record_write(poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn a_large_response_without_a_permit_keeps_only_its_status() {
        let permits = Arc::new(Semaphore::new(1));
        let read = async |bytes: usize| {
            let response = format!("HTTP/1.1 200 OK\r\nA: {}", "b".repeat(bytes));
            let traffic = Traffic::new(Some(Arc::clone(&permits)));
            let mut observed = Observed { stream: response.as_bytes(), traffic: traffic.clone() };
            (observed.read_to_end(&mut Vec::new()).await.is_ok(), traffic)
        };
        let (is_read, first) = read(400_000).await;
        assert!(is_read);
        let (is_read, second) = read(400_000).await;
        assert_eq!((is_read, second.status()), (false, Some(StatusCode::OK)));
        assert!(read(20_000).await.0);
        drop(first);
        assert!(read(400_000).await.0);
    }
}
