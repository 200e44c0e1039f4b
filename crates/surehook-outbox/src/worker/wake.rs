//! The wake-up: "there may be work". It carries no data, and everything that waits for it also runs on a timer.
//! Touches this process only; [`crate::worker::notifications`] carries it to others. A producer finds the worker of its process by it
//! ([`Wake::enqueue`], in `deliver/handover.rs`).

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use crate::worker::handover::Desk;

/// Wakes the worker of this process, and those of others where [`crate::worker::notifications::run`] runs. Cloning shares it.
#[derive(Clone, Debug, Default)]
pub struct Wake {
    here: Arc<Notify>,
    elsewhere: Arc<Notify>,
    jobs: Arc<Notify>,
    desk: Desk,
    is_polling_only: bool,
}

impl Wake {
    /// A wake-up whose workers poll for published events. They open no connection for LISTEN and never ask producers to NOTIFY.
    pub fn polling_only() -> Self {
        Self { is_polling_only: true, ..Self::default() }
    }

    /// Says that there may be work. Call it after the commit: before it there is nothing to see.
    pub fn wake(&self) {
        self.wake_here();
        self.elsewhere.notify_one();
    }

    /// The same for this process alone: what is said here was heard from others, or is no news to them.
    pub fn wake_here(&self) {
        self.here.notify_one();
    }

    /// Resolves at the next wake-up, or at once if one came since the last wait. Register before you look for work.
    pub fn notified(&self) -> Notified<'_> {
        self.here.notified()
    }

    pub(crate) fn is_polling_only(&self) -> bool {
        self.is_polling_only
    }

    /// Wakes the job service of this process.
    pub(crate) fn jobs(&self) -> &Notify {
        &self.jobs
    }

    /// Where what was enqueued here can be handed over.
    pub(crate) fn desk(&self) -> &Desk {
        &self.desk
    }

    /// Resolves when there is something to tell to others.
    pub(crate) fn news(&self) -> Notified<'_> {
        self.elsewhere.notified()
    }
}
