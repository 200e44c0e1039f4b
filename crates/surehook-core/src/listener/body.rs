//! Reads a request body within a limit on its size and time.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use futures_util::StreamExt as _;
use http::StatusCode;

#[derive(Clone, Copy)]
pub struct BodyLimit {
    pub bytes_max: usize,
    /// For the whole body.
    pub timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    #[error("The body is larger than {0} bytes.")]
    TooLarge(usize),
    #[error("The body did not arrive within {0:?}.")]
    TimedOut(Duration),
    #[error("The body is incomplete.")]
    Incomplete,
}

impl BodyLimit {
    pub async fn read(self, body: Body) -> Result<Vec<u8>, BodyError> {
        let mut whole = Vec::new();
        self.stream(body, |chunk| whole.extend_from_slice(chunk)).await?;
        Ok(whole)
    }

    /// Passes each chunk to `consume`. A declared length over the limit fails before anything is read.
    pub async fn stream(self, body: Body, mut consume: impl FnMut(&[u8])) -> Result<(), BodyError> {
        if body.size_hint().lower() > self.bytes_max as u64 {
            return Err(BodyError::TooLarge(self.bytes_max));
        }
        let reading = async {
            let mut chunks = body.into_data_stream();
            let mut bytes_left = self.bytes_max;
            while let Some(chunk) = chunks.next().await {
                let chunk = chunk.map_err(|_| BodyError::Incomplete)?;
                bytes_left = bytes_left.checked_sub(chunk.len()).ok_or(BodyError::TooLarge(self.bytes_max))?;
                consume(&chunk);
            }
            Ok(())
        };
        tokio::time::timeout(self.timeout, reading).await.unwrap_or(Err(BodyError::TimedOut(self.timeout)))
    }
}

impl BodyError {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TimedOut(_) => StatusCode::REQUEST_TIMEOUT,
            Self::Incomplete => StatusCode::BAD_REQUEST,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stalled_body_times_out() {
        let body = Body::from_stream(futures_util::stream::pending::<std::io::Result<Vec<u8>>>());
        let error = BodyLimit { bytes_max: 1, timeout: Duration::ZERO }.read(body).await.unwrap_err();
        assert_eq!(error.status(), StatusCode::REQUEST_TIMEOUT);
    }
}
