//! The handle through which producers wake a worker. The worker's own tasks use only its signals.

use std::sync::Arc;

use tokio::sync::futures::Notified;

use super::signals::Signals;

/// Wakes the worker of this process, and those of other processes through [`super::notifications::run`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Wake {
    signals: Arc<Signals>,
}

impl Wake {
    /// A handle whose workers poll for published events. They do not LISTEN, and never ask producers to NOTIFY.
    pub fn polling_only() -> Self {
        Self { signals: Arc::new(Signals::polling_only()) }
    }

    /// Signals that there may be work. Call it after the commit, when the work is visible.
    pub fn wake(&self) {
        self.signals.wake();
    }

    /// Like [`Self::wake`], without notifying other processes.
    pub fn wake_here(&self) {
        self.signals.wake_here();
    }

    /// Resolves at the next wake-up, or immediately if one arrived since the last wait. Call it before checking for work.
    pub fn notified(&self) -> Notified<'_> {
        self.signals.notified()
    }

    pub(crate) fn signals(&self) -> &Arc<Signals> {
        &self.signals
    }
}
