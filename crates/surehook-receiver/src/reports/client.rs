//! Creates commit statuses through a GitHub-compatible API. Redirects are not followed, so the token goes nowhere else.

use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http::{HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use surehook_core::text::shortened;
use surehook_runtime::tls::failure::connection_error_text;
use url::Url;

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 16 * 1024;
const MESSAGE_BYTES_MAX: usize = 300;

pub(super) struct StatusClient {
    api_url: Url,
    authorization: HeaderValue,
    http: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

/// Why a status was not created.
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether it may pass without a change to the configuration.
    pub(super) is_transient: bool,
}

impl Failure {
    fn transient(reason: String) -> Self {
        Self { reason, is_transient: true }
    }
}

impl StatusClient {
    pub(super) fn new(api_url: Url, authorization: HeaderValue) -> Self {
        let tls = HttpsConnectorBuilder::new().with_tls_config(surehook_runtime::tls::client_config());
        #[expect(clippy::disallowed_methods, reason = "the user names this server, so no address needs to be checked")]
        let http = Client::builder(TokioExecutor::new()).build(tls.https_or_http().enable_http1().build());
        Self { api_url, authorization, http }
    }

    pub(super) async fn create(&self, repository: &str, commit: &str, status: &Value) -> Result<(), Failure> {
        let url = super::below(&self.api_url, ["repos"].into_iter().chain(repository.split('/')));
        let request = Request::post(super::below(&url, ["statuses", commit]).as_str())
            .header(AUTHORIZATION, &self.authorization)
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, concat!("surehook/", env!("CARGO_PKG_VERSION")))
            .body(Full::from(status.to_string()))
            .map_err(|error| Failure { reason: format!("cannot build the request: {error}"), is_transient: false })?;
        let sent = tokio::time::timeout(TIMEOUT, self.send(request)).await;
        sent.unwrap_or_else(|_| Err(Failure::transient(format!("no response within {TIMEOUT:?}"))))
    }

    async fn send(&self, request: Request<Full<Bytes>>) -> Result<(), Failure> {
        let response =
            self.http.request(request).await.map_err(|error| Failure::transient(connection_error_text(&error)))?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        if status.is_success() {
            return Ok(());
        }
        let body: Value = body.ok().and_then(|body| serde_json::from_slice(&body.to_bytes()).ok()).unwrap_or_default();
        let reason = match body["message"].as_str().or(body["detail"].as_str()) {
            Some(message) => {
                let message = shortened(message, MESSAGE_BYTES_MAX).0.replace(char::is_control, " ");
                format!("HTTP {status}: {}", message.trim_end_matches('.'))
            }
            None => format!("HTTP {status}"),
        };
        let is_transient =
            status.is_server_error() || [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS].contains(&status);
        Err(Failure { reason, is_transient })
    }
}
