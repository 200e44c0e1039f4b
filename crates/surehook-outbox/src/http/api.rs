//! Calls an HTTP API under the rules for webhooks: the address check, the proxy, the trusted certificates, no redirects.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};

use crate::error::error_chain;
use crate::http::pool::{ExchangeError, Pool};
use crate::http::{Details, failure};
use crate::model::failure::FailureCause;
use crate::model::target::route::{Origin, TlsSettings};

/// Sends requests without a body, and reuses its connections.
#[derive(Debug)]
pub struct ApiClient {
    pool: Pool,
    allow_private: bool,
    ca_certificates: Option<Arc<str>>,
    timeout: Duration,
    response_bytes_max: usize,
}

/// Why there was no complete response.
#[derive(Debug)]
pub enum ApiError {
    /// This host has an address that is not public.
    PrivateAddress(String),
    /// The server's certificate is not accepted.
    Certificate(String),
    /// Any other failure.
    Failed(String),
}

impl ApiClient {
    /// `timeout` covers a whole request and its response.
    pub fn new(
        allow_private: bool,
        ca_certificates: Option<&str>,
        timeout: Duration,
        response_bytes_max: usize,
    ) -> Self {
        let ca_certificates = ca_certificates.map(Arc::from);
        Self { pool: Pool::new(), allow_private, ca_certificates, timeout, response_bytes_max }
    }

    /// Sends a request for an absolute URL. It is repeated if a reused connection closes without a response.
    pub async fn send(&self, request: Request<()>) -> Result<Response<Bytes>, ApiError> {
        let started = Instant::now();
        let (origin, request) = self.prepare(request).ok_or_else(|| ApiError::Failed("invalid URL".into()))?;
        let deadline = started + self.timeout;
        let mut was_resent = false;
        self.pool.close_idle();
        let exchanged = self.pool.exchange(&origin, || Ok(request.clone()), deadline, &mut was_resent).await;
        let (response, mut connection) = exchanged.map_err(|error| self.explain(error, &origin, started))?;
        let (head, body) = response.into_parts();
        let reading = connection.drive(read(body, self.response_bytes_max));
        let late = |_| ApiError::Failed(format!("no complete response within {:?}", self.timeout));
        let body = tokio::time::timeout_at(deadline.into(), reading).await.map_err(late)??;
        self.pool.give_back(&origin, connection).await;
        Ok(Response::from_parts(head, body))
    }

    fn prepare(&self, request: Request<()>) -> Option<(Origin, Request<Full<Bytes>>)> {
        let (mut head, ()) = request.into_parts();
        let scheme = head.uri.scheme()?.clone();
        let authority = head.uri.authority()?.clone();
        head.headers.insert(header::HOST, authority.as_str().parse().ok()?);
        head.headers
            .insert(header::USER_AGENT, HeaderValue::from_static(concat!("surehook/", env!("CARGO_PKG_VERSION"))));
        head.uri = Uri::from(head.uri.path_and_query()?.clone());
        let origin = Origin {
            uri: Uri::builder().scheme(scheme).authority(authority).path_and_query("/").build().ok()?,
            allow_private: self.allow_private,
            allowed_ranges: Default::default(),
            tls: TlsSettings { ca_certificates: self.ca_certificates.clone(), client_identity: None },
        };
        Some((origin, Request::from_parts(head, Full::default())))
    }

    fn explain(&self, error: ExchangeError, origin: &Origin, started: Instant) -> ApiError {
        let mut details = Details::default();
        let message = failure(error, self.timeout, started, &mut details).error;
        let message = message.unwrap_or_else(|| "the response is malformed".into());
        match details.cause {
            FailureCause::PrivateAddress => ApiError::PrivateAddress(origin.uri.host().unwrap_or_default().to_owned()),
            FailureCause::Certificate => ApiError::Certificate(message),
            _ => ApiError::Failed(message),
        }
    }
}

async fn read(body: hyper::body::Incoming, bytes_max: usize) -> Result<Bytes, ApiError> {
    match Limited::new(body, bytes_max).collect().await {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            Err(ApiError::Failed(format!("the response is larger than {bytes_max} bytes")))
        }
        Err(error) => Err(ApiError::Failed(error_chain(&*error))),
    }
}
