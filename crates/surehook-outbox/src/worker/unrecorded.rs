//! Limits the memory of results that the recorder has not written yet, and decides when it may let them wait.
//!
//! A lane pauses while it has such results and all lanes together have half of the limit. The other half serves lanes
//! whose results are all written, so that neither a fast receiver nor a locked lane stops them. Claims stop at the limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

/// Each active lane can exceed this by one result.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// The results of one lane are written in one statement.
const LANE_BYTES_MAX: usize = 1024 * 1024;
/// The approximate size of a result without its texts and bodies.
const RESULT_BYTES: usize = 1024;
/// The most results that fit in the limit.
pub(super) const RESULTS_MAX: usize = BYTES_MAX / RESULT_BYTES;
/// After work has had to wait for a claim, results are written without delay for this long.
const URGENT_FOR: Duration = Duration::from_millis(100);

/// The results of a worker that are not written yet.
#[derive(Debug, Default)]
pub(super) struct Unrecorded {
    bytes: Arc<AtomicUsize>,
    written: Notify,
    urged_at: Mutex<Option<Instant>>,
    urged: Notify,
}

/// The bytes of one lane among them.
#[derive(Debug, Default)]
pub(super) struct LaneAccount(Arc<AtomicUsize>);

/// Counts one result until it is dropped.
#[derive(Debug)]
pub(super) struct ResultCharge {
    accounts: [Arc<AtomicUsize>; 2],
    pub(super) bytes: usize,
    pub(super) since: Instant,
}

impl Unrecorded {
    /// Counts a result whose texts and bodies have `content_bytes`.
    pub(super) fn charge(&self, lane: &LaneAccount, content_bytes: usize) -> ResultCharge {
        let bytes = RESULT_BYTES + content_bytes;
        let accounts = [Arc::clone(&self.bytes), Arc::clone(&lane.0)];
        for account in &accounts {
            account.fetch_add(bytes, Ordering::Relaxed);
        }
        ResultCharge { accounts, bytes, since: Instant::now() }
    }

    /// Whether no further lane may be claimed.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= BYTES_MAX
    }

    pub(super) fn has_room_for(&self, lane: &LaneAccount) -> bool {
        let own_bytes = lane.0.load(Ordering::Relaxed);
        own_bytes == 0 || (own_bytes < LANE_BYTES_MAX && self.bytes.load(Ordering::Relaxed) < BYTES_MAX / 2)
    }

    /// Waits until the lane may make another request. Cancel safe.
    pub(super) async fn wait_for_room(&self, lane: &LaneAccount) {
        loop {
            let written = self.written.notified();
            if self.has_room_for(lane) {
                return;
            }
            self.urge();
            written.await;
        }
    }

    /// Call this after dropping charges.
    pub(super) fn notify_written(&self) {
        self.written.notify_waiters();
    }

    /// Ends the gathering of results, because new work may be in a lane whose release is among them.
    pub(super) fn urge(&self) {
        *self.urged_at.lock() = Some(Instant::now());
        self.urged.notify_waiters();
    }

    /// Whether new work may have reached a lane during its last request, which took this long, or shortly before.
    pub(super) fn is_urgent(&self, request_time: Duration) -> bool {
        self.urged_at.lock().is_some_and(|at| at.elapsed() < request_time + URGENT_FOR)
    }

    /// Resolves when results must be written without delay. Cancel safe.
    pub(super) async fn wait_until_urgent(&self) {
        let urged = self.urged.notified();
        if !self.is_urgent(Duration::ZERO) {
            urged.await;
        }
    }
}

impl LaneAccount {
    /// Whether all of the lane's reports are recorded.
    pub(super) fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

impl Drop for ResultCharge {
    fn drop(&mut self) {
        for account in &self.accounts {
            account.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_result_is_urgent_if_work_arrived_during_its_request() {
        let unrecorded = Unrecorded::default();
        *unrecorded.urged_at.lock() = Instant::now().checked_sub(Duration::from_millis(500));
        assert!(!unrecorded.is_urgent(Duration::from_millis(5)));
        assert!(unrecorded.is_urgent(Duration::from_secs(600)));
    }

    #[test]
    fn lanes_with_unrecorded_results_leave_room_for_others() {
        let unrecorded = Unrecorded::default();
        let lanes: [LaneAccount; 100] = std::array::from_fn(|_| LaneAccount::default());
        let mut charges = Vec::new();
        for lane in &lanes {
            assert!(unrecorded.has_room_for(lane));
            while unrecorded.has_room_for(lane) {
                charges.push(unrecorded.charge(lane, 16 * 1024));
            }
        }
        assert!(!unrecorded.is_full());
        charges.push(unrecorded.charge(&lanes[0], 8 * 1024 * 1024));
        assert!(unrecorded.is_full());

        assert!(unrecorded.wait_until_urgent().now_or_never().is_none());
        let mut room = pin!(unrecorded.wait_for_room(&lanes[0]));
        assert!(room.as_mut().now_or_never().is_none());
        assert!(unrecorded.wait_until_urgent().now_or_never().is_some());
        drop(charges);
        unrecorded.notify_written();
        assert!(room.now_or_never().is_some());
        assert!(!unrecorded.is_full());
    }
}
