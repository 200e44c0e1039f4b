//! Serves HTTP/1.1 on a listener, to a bounded number of clients, none of whom can hold a connection by saying nothing. Starts a task
//! for each connection and joins it.

use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use rustix::net::sockopt::set_tcp_user_timeout;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const CONNECTIONS_MAX: usize = 1024;
/// Longer than clients keep an idle connection (90 s is usual), so that it is they who close it.
const HEAD_TIMEOUT: Duration = Duration::from_secs(100);

/// What was sent must be taken within.
const WRITE_TIMEOUT_MS: u32 = 300_000;

/// Serves until `closing`; then idle connections close at once, and what is in flight has the grace time. Dropping the future cuts all off.
pub(crate) async fn serve(listener: TcpListener, router: Router, closing: CancellationToken, grace: Duration) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = closing.cancelled() => break,
            Some(ended) = connections.join_next() => if let Err(error) = ended {
                tracing::error!(%error, "the handler of a connection broke down");
            },
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(converse(stream, router.clone(), closing.clone()))),
                Err(error) => {
                    // Out of file descriptors, most likely; it passes when connections end.
                    tracing::warn!(%error, "a connection cannot be accepted");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(grace, all_ended).await.is_err() {
        tracing::warn!("requests in flight were cut off at shutdown");
        connections.shutdown().await;
    }
}

async fn converse(stream: TcpStream, router: Router, closing: CancellationToken) {
    // Small answers must not wait for the acknowledgement of the ones before.
    let _ = stream.set_nodelay(true);
    // Who does not read what he asked for is let go as well.
    let _ = set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = closing.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
}
