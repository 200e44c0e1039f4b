//! Two faulty receivers: `/flaky` fails and then recovers, and `/silent` responds with 200 and builds nothing.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use bytes::Bytes;
use http::StatusCode;
use surehook_core::listener;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cli::output::CliError;

/// Failed requests before each success.
pub(super) const FAILURES: u64 = 2;

/// Serves both as one of `tasks`, until `stop`.
pub(super) async fn start(tasks: &mut JoinSet<()>, stop: CancellationToken) -> Result<SocketAddr, CliError> {
    let failed = |error| CliError::new(format!("The faulty receivers cannot listen: {error}."), "Try again.");
    let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    let router = Router::new().route("/flaky", post(flaky)).route("/silent", post(silent)).with_state(Arc::default());
    tasks.spawn(listener::serve(socket, router, stop, Duration::from_secs(1)));
    Ok(address)
}

async fn silent(_body: Bytes) -> &'static str {
    "No job matches this push."
}

async fn flaky(State(requests): State<Arc<AtomicU64>>, _body: Bytes) -> (StatusCode, &'static str) {
    if requests.fetch_add(1, Ordering::Relaxed) % (FAILURES + 1) < FAILURES {
        (StatusCode::SERVICE_UNAVAILABLE, "This demo receiver fails on purpose, and will recover.")
    } else {
        (StatusCode::OK, "Recovered.")
    }
}
