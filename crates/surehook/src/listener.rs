//! Serves HTTP/1.1 with a connection limit, and with timeouts so that idle clients cannot exhaust it.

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
/// Longer than the usual client idle timeout of 90 s, so that the client closes first.
const HEAD_TIMEOUT: Duration = Duration::from_secs(100);

/// How long sent data may stay unacknowledged.
const WRITE_TIMEOUT_MS: u32 = 300_000;

/// Serves until `closing`, then closes idle connections and gives requests in flight the grace period. Dropping the
/// future aborts them all.
pub(crate) async fn serve(listener: TcpListener, router: Router, closing: CancellationToken, grace: Duration) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = closing.cancelled() => break,
            Some(ended) = connections.join_next() => if let Err(error) = ended {
                tracing::error!(%error, "a connection handler panicked");
            },
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(serve_connection(stream, router.clone(), closing.clone()))),
                Err(error) => {
                    // Probably out of file descriptors, which closing connections will free.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(grace, all_ended).await.is_err() {
        tracing::warn!("requests in flight were aborted at shutdown");
        connections.shutdown().await;
    }
}

async fn serve_connection(stream: TcpStream, router: Router, closing: CancellationToken) {
    // Small responses must not wait for earlier acknowledgements.
    let _ = stream.set_nodelay(true);
    // Disconnects a client that stops reading.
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
