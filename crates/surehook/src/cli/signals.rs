//! The signals that ask a command to stop.

use futures_util::future::OptionFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cli::output::CliError;

/// The conventional exit code after Ctrl-C.
pub(super) const INTERRUPTED: u8 = 130;

/// SIGTERM and SIGINT.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Option<Signal>,
}

impl Signals {
    /// Replaces the default handlers, which would terminate the process.
    pub(super) fn listen() -> Result<Self, CliError> {
        Ok(Self {
            terminate: handle(SignalKind::terminate())?,
            interrupt: handle(SignalKind::interrupt())?,
            hangup: None,
        })
    }

    /// Also ignores SIGHUP, which log rotation, service reloads and closing terminals send.
    pub(super) fn for_service() -> Result<Self, CliError> {
        Ok(Self { hangup: Some(handle(SignalKind::hangup())?), ..Self::listen()? })
    }

    /// Waits for the next request to stop.
    pub(super) async fn next(&mut self) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                Some(Some(())) = OptionFuture::from(self.hangup.as_mut().map(Signal::recv)) => {
                    tracing::info!("ignoring SIGHUP; restart to apply configuration changes");
                }
            }
        }
    }
}

fn handle(kind: SignalKind) -> Result<Signal, CliError> {
    signal(kind).map_err(|error| CliError::new(format!("Cannot handle signals: {error}."), "Please report this."))
}
