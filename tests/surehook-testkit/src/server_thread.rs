//! Runs a test server on its own thread and runtime, so that a test that blocks its thread cannot starve it.

use std::thread::JoinHandle;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// A running server. Dropping it ends its tasks, and returns once their sockets are closed.
#[derive(Debug)]
pub(crate) struct ServerThread {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl ServerThread {
    /// Moves `listener` to a new thread, and runs `serve` there.
    pub(crate) fn start(
        name: &str,
        listener: TcpListener,
        serve: impl AsyncFnOnce(TcpListener) + Send + 'static,
    ) -> std::io::Result<Self> {
        let listener = listener.into_std()?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
            runtime.block_on(async {
                let listener = TcpListener::from_std(listener).expect("the listener is registered");
                stopped.run_until_cancelled(serve(listener)).await;
            });
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for ServerThread {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            // A panic on that thread has already been printed.
            let _ = thread.join();
        }
    }
}
