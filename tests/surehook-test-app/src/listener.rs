//! The router on a loopback port, for a client that needs a socket, such as a mock forge.

use std::time::Duration;

use surehook_core::listener;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::TestApp;

/// Serves requests until it is dropped.
pub struct TestListener {
    /// The base URL, without a trailing slash.
    pub url: String,
    _task: JoinSet<()>,
}

impl TestApp {
    /// Serves the router on a free port.
    pub async fn listen(&self) -> TestListener {
        let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("http://{}", socket.local_addr().expect("a bound address"));
        let mut task = JoinSet::new();
        task.spawn(listener::serve(socket, self.router.clone(), CancellationToken::new(), Duration::ZERO));
        TestListener { url, _task: task }
    }
}
