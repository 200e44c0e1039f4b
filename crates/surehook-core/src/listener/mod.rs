//! Serves HTTP/1.1, optionally over TLS, with a connection limit that idle clients cannot exhaust.

mod activity;
mod body;
mod connection;
mod loopback;
mod share;
mod tls;

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::activity::Activity;
pub use self::body::{BodyError, BodyLimit};
use self::connection::Connection;
pub use self::connection::Peer;
pub use self::loopback::LoopbackClient;
pub use self::share::{Saturation, Share, Slot};
pub use self::tls::Tls;
use crate::config::network::DEFAULT_CONNECTIONS_MAX;

/// The wait for a connection to close or become idle when no more can be accepted.
const RETRY_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct Options {
    pub connections_max: usize,
    pub tls: Option<Arc<Tls>>,
}

impl Default for Options {
    fn default() -> Self {
        Self { connections_max: DEFAULT_CONNECTIONS_MAX, tls: None }
    }
}

/// Like [`serve_with`], with the default options.
pub async fn serve(listener: TcpListener, router: Router, closing: CancellationToken, grace: Duration) {
    serve_with(listener, router, Options::default(), closing, grace).await;
}

/// Serves until `closing`, then closes idle connections and gives requests in flight the grace period. Dropping the
/// future aborts them all.
pub async fn serve_with(
    listener: TcpListener,
    router: Router,
    options: Options,
    closing: CancellationToken,
    grace: Duration,
) {
    let mut connections = JoinSet::new();
    let reload = async {
        if let Some(tls) = &options.tls {
            tls.follow_files().await;
        }
    };
    let accept = accept(listener, router, &options, &closing, &mut connections);
    closing.run_until_cancelled(async { tokio::join!(accept, reload) }).await;
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(grace, all_ended).await.is_err() {
        tracing::warn!("requests in flight were aborted at shutdown");
        connections.shutdown().await;
    }
}

async fn accept(
    listener: TcpListener,
    router: Router,
    options: &Options,
    closing: &CancellationToken,
    connections: &mut JoinSet<()>,
) {
    let mut activities: Vec<Weak<Activity>> = Vec::new();
    let saturation = Saturation::new("open connections", options.connections_max);
    loop {
        let is_full = connections.len() >= options.connections_max;
        if is_full {
            saturation.log();
            activity::evict_longest_idle(&activities);
        }
        tokio::select! {
            biased;
            Some(ended) = connections.join_next() => {
                activities.retain(|activity| activity.strong_count() > 0);
                if let Err(error) = ended {
                    tracing::error!(%error, "a connection handler panicked");
                }
            }
            () = sleep(RETRY_DELAY), if is_full => {}
            accepted = listener.accept(), if !is_full => match accepted {
                Ok((stream, address)) => {
                    let activity = Activity::new();
                    let peer = Peer(address.ip().to_canonical());
                    activities.push(Arc::downgrade(&activity));
                    let connection = Connection { peer, activity, router: router.clone(), closing: closing.clone() };
                    connections.spawn(connection.serve(stream, options.tls.as_deref().map(Tls::acceptor)));
                }
                Err(error) => {
                    // Probably out of file descriptors, which closing connections will free.
                    tracing::warn!(%error, "cannot accept a connection");
                    activity::evict_longest_idle(&activities);
                    sleep(RETRY_DELAY).await;
                }
            },
        }
    }
}
