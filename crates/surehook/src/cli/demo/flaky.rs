//! A second receiver that fails and then recovers, to demonstrate retries.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use bytes::Bytes;
use http::StatusCode;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cli::CliError;
use crate::listener;

/// Failed requests before each success.
pub(super) const FAILURES: u64 = 2;

/// Starts the receiver as one of `tasks`. It runs until `stop`.
pub(super) async fn start(tasks: &mut JoinSet<()>, stop: CancellationToken) -> Result<SocketAddr, CliError> {
    let failed = |error| CliError::new(format!("The second receiver cannot listen: {error}."), "Try again.");
    let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
    let address = socket.local_addr().map_err(failed)?;
    let router = Router::new().fallback(respond).with_state(Arc::default());
    tasks.spawn(listener::serve(socket, router, stop, Duration::from_secs(1)));
    Ok(address)
}

async fn respond(State(requests): State<Arc<AtomicU64>>, _body: Bytes) -> (StatusCode, &'static str) {
    if requests.fetch_add(1, Ordering::Relaxed) % (FAILURES + 1) < FAILURES {
        (StatusCode::SERVICE_UNAVAILABLE, "This demo receiver fails on purpose, and will recover.")
    } else {
        (StatusCode::OK, "Recovered.")
    }
}
