//! Detects a worker loop that has failed or stalled.

use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::supervision::loops::{Fault, LoopProgress};
use tokio::sync::watch;

/// How often the loops are checked.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The progress of a worker's loops, and the first fault.
#[derive(Clone, Debug, Default)]
pub(super) struct WorkerProgress {
    pub(super) poller: LoopProgress,
    pub(super) claims: LoopProgress,
    pub(super) feed: LoopProgress,
    pub(super) recorder: LoopProgress,
    pub(super) heartbeat: LoopProgress,
    fault_sender: Arc<watch::Sender<Option<(&'static str, Fault)>>>,
}

impl WorkerProgress {
    /// Records a fault. Only the first is kept, because later ones may result from it.
    pub(super) fn record_fault(&self, name: &'static str, fault: Fault) {
        self.fault_sender.send_if_modified(|first| {
            let is_first = first.is_none();
            if is_first {
                *first = Some((name, fault));
            }
            is_first
        });
    }

    /// Resolves when a loop fails or an iteration exceeds `still_after`. If the heartbeat stalls too, the database is
    /// the likely cause and a new worker would not help, so the limit is ten times longer.
    pub(super) async fn first_fault(&self, still_after: Duration) -> (&'static str, Fault) {
        let mut faults = self.fault_sender.subscribe();
        loop {
            if let Some(first) = faults.borrow_and_update().clone() {
                return first;
            }

            let heartbeat = self.heartbeat.busy_for();
            let late =
                [("scout", &self.poller), ("claims", &self.claims), ("feed", &self.feed), ("recorder", &self.recorder)]
                    .map(|(name, progress)| (name, progress.busy_for()));
            let stalled = late.into_iter().find(|(_, busy_for)| heartbeat < still_after / 2 && *busy_for > still_after);
            if let Some((name, busy_for)) = stalled {
                return (name, Fault::StandsStill(busy_for));
            }
            if heartbeat > still_after * 10 {
                return ("heartbeat", Fault::StandsStill(heartbeat));
            }

            tokio::select! {
                _ = faults.changed() => {}
                () = tokio::time::sleep(CHECK_EVERY) => {}
            }
        }
    }
}
