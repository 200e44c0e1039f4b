//! The in-process signals that wake and stop a worker's loops. They carry no data, and every loop also polls.

use tokio::sync::futures::Notified;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

#[derive(Debug, Default)]
pub(crate) struct Signals {
    local: Notify,
    remote: Notify,
    jobs: Notify,
    schedule: watch::Sender<bool>,
    is_polling_only: bool,
}

impl Signals {
    pub(super) fn polling_only() -> Self {
        Self { is_polling_only: true, ..Self::default() }
    }

    pub(super) fn is_polling_only(&self) -> bool {
        self.is_polling_only
    }

    /// Wakes the claim loop, and requests a notification to other processes.
    pub(super) fn wake(&self) {
        self.wake_here();
        self.remote.notify_one();
    }

    pub(super) fn wake_here(&self) {
        self.local.notify_one();
    }

    pub(super) fn notified(&self) -> Notified<'_> {
        self.local.notified()
    }

    /// Resolves when other processes should be notified.
    pub(super) fn remote_requested(&self) -> Notified<'_> {
        self.remote.notified()
    }

    /// Whether the listener is connected. It is sent again for each notification of a changed schedule.
    pub(super) fn schedule(&self) -> &watch::Sender<bool> {
        &self.schedule
    }

    /// The signal that wakes the job service.
    pub(crate) fn jobs(&self) -> &Notify {
        &self.jobs
    }
}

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
