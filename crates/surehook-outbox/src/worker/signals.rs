//! The signals that stop a worker's loops.

use tokio_util::sync::CancellationToken;

/// The stages of shutdown.
#[derive(Clone, Debug, Default)]
pub(super) struct Stops {
    /// Start no new claims or requests.
    pub(super) graceful: CancellationToken,
    /// Abandon the requests in flight.
    pub(super) immediate: CancellationToken,
    /// No more reports will arrive: write the remaining ones and end.
    pub(super) recorder: CancellationToken,
    /// The recorder must stop retrying.
    pub(super) give_up: CancellationToken,
    /// The heartbeat loop has ended.
    pub(super) heartbeat_ended: CancellationToken,
}
