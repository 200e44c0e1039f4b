//! Ctrl-C during `apply`. Generated secrets are shown only once, so the command ends only after it has printed them.

use std::sync::atomic::{AtomicBool, Ordering};

use surehook_app::AppError;
use surehook_app::manifest::{self, Applied, ApplyManifest};
use tokio_util::sync::CancellationToken;

use crate::cli::client::Client;
use crate::cli::output::warn;
use crate::cli::signals::Signals;

/// Connects the signals with the apply that they interrupt.
#[derive(Default)]
pub(super) struct Interruption {
    /// Set while dropping the command could lose generated secrets.
    is_applying: AtomicBool,
    stop: CancellationToken,
}

impl Interruption {
    /// After a signal, a local apply ends with its current change. A server makes all changes.
    pub(super) async fn apply(&self, client: Client<'_>, request: ApplyManifest) -> Result<Applied, AppError> {
        self.is_applying.store(!request.dry_run, Ordering::Relaxed);
        let applied = match client {
            Client::Local(app) => manifest::apply_until(app, request, &self.stop).await,
            Client::Remote(_) => client.apply_manifest(request).await,
        };
        self.is_applying.store(false, Ordering::Relaxed);
        applied
    }

    pub(super) fn has_occurred(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Returns when the command is to be dropped.
    pub(super) async fn until_abandoned(&self, mut signals: Signals, is_remote: bool) {
        loop {
            signals.next().await;
            if !self.is_applying.load(Ordering::Relaxed) {
                return;
            }
            // A local apply ends within seconds, so a repeated signal need not cost its secrets.
            if !is_remote {
                warn("interrupted; stopping after the current change");
            } else if self.has_occurred() {
                warn(
                    "the server continues to apply the file. Rotate any secrets that it generates; see: surehook audit list",
                );
                return;
            } else {
                warn(
                    "interrupted; waiting for the server's result, which may have generated secrets. Interrupt again to lose them",
                );
            }
            self.stop.cancel();
        }
    }
}
