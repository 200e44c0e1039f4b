//! The handle through which producers wake a worker or hand events to it. The worker's own tasks use only its signals.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::futures::Notified;

use super::handover::{self, Handover, WorkerLink};
use super::signals::Signals;
use crate::store::publishing::enqueue::{Enqueued, NewEvent};
use crate::store::{DatabaseError, Sql};

/// Wakes the worker of this process, and those of other processes through [`super::notifications::run`]. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Wake {
    signals: Arc<Signals>,
    /// The most recently started worker.
    worker: Arc<Mutex<Option<WorkerLink>>>,
}

impl Wake {
    /// A handle whose workers poll for published events. They do not LISTEN, and never ask producers to NOTIFY.
    pub fn polling_only() -> Self {
        Self { signals: Arc::new(Signals::polling_only()), ..Self::default() }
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

    /// Records an event like [`enqueue()`](crate::enqueue()), and lets the worker in this process send it as soon as
    /// you call [`Handover::committed`]. Use it when milliseconds matter. The event is queued normally if there is no
    /// local worker, older events are pending, or the endpoint's format is not native.
    ///
    /// An error aborts the transaction.
    pub async fn enqueue(
        &self,
        transaction: &impl Sql,
        event: &NewEvent<'_>,
    ) -> Result<(Enqueued, Handover), DatabaseError> {
        let worker = self.worker.lock().as_ref().and_then(WorkerLink::open);
        handover::enqueue(worker, &self.signals, transaction, event).await
    }

    pub(crate) fn signals(&self) -> &Arc<Signals> {
        &self.signals
    }

    pub(super) fn register(&self, worker: WorkerLink) {
        *self.worker.lock() = Some(worker);
    }
}
