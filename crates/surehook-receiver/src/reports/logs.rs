//! Serves a build's log to whoever has the link in its commit status.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use subtle::ConstantTimeEq as _;
use tokio_util::io::ReaderStream;
use url::Url;

use super::store::{self, Report};
use crate::Shared;
use crate::directory::BuildDirectory;

pub(crate) const ROUTE: &str = "/builds/{build_id}/log";

/// A log contains whatever the pushed code prints, and its URL is a secret.
const HEADERS: [(header::HeaderName, &str); 5] = [
    (header::CONTENT_TYPE, "text/plain; charset=utf-8"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox"),
    (header::CACHE_CONTROL, "no-store"),
    (header::REFERRER_POLICY, "no-referrer"),
];

pub(super) fn link(public_url: &Url, report: &Report) -> Url {
    let mut url = super::below(public_url, ["builds", report.build_id.to_string().as_str(), "log"]);
    url.set_query(Some(&format!("key={}", report.log_key.simple())));
    url
}

pub(crate) async fn serve(
    State(shared): State<Arc<Shared>>,
    Path(build_id): Path<i64>,
    RawQuery(query): RawQuery,
) -> Response {
    let query = query.unwrap_or_default();
    let given = query.split('&').find_map(|pair| pair.strip_prefix("key=")).unwrap_or_default();
    match store::log_key(&shared.database, shared.receiver_id, build_id).await {
        Ok(Some(key)) if bool::from(key.simple().to_string().as_bytes().ct_eq(given.as_bytes())) => {}
        Ok(_) => return (StatusCode::NOT_FOUND, "There is no such log. Use the link in the status.\n").into_response(),
        Err(error) => {
            tracing::warn!(build_id, error = &error as &dyn std::error::Error, "cannot check a log's key");
            return (StatusCode::SERVICE_UNAVAILABLE, "The receiver's database is unavailable.\n").into_response();
        }
    }
    let path = BuildDirectory::new(shared.builds.join(build_id.to_string())).log();
    match tokio::fs::File::open(path).await {
        Ok(log) => (HEADERS, Body::from_stream(ReaderStream::new(log))).into_response(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            (StatusCode::NOT_FOUND, "This log was pruned, or its build is still starting.\n").into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("Cannot read the log: {error}.\n")).into_response(),
    }
}
