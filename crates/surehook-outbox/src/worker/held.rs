//! Tracks the lanes that a worker holds, from the claim until the release is written, and whether they must yield to a
//! suspect lane.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::model::delivery::Delivery;
use crate::store::lanes::claim::ClaimedLane;

/// The lanes, by their ids.
#[derive(Debug, Default)]
pub(super) struct Held {
    lanes: Mutex<HashMap<i64, Arc<Lease>>>,
    set_draining: AtomicBool,
    alone: AtomicBool,
    body_bytes: AtomicUsize,
    unbuffered_bytes: Arc<AtomicUsize>,
}

/// Counts bodies that were read but are in no lane's buffer, until it is dropped: they are on their way to it, or being sent.
#[derive(Debug, Default)]
pub(super) struct Unbuffered {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl Drop for Unbuffered {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The state of a claim, shared by the lane's task and the recorder.
#[derive(Debug)]
pub(super) struct Lease {
    epoch: i64,
    /// When the statement of the claim started.
    pub(super) claimed_at: Instant,
    lease_ends: Mutex<Instant>,
    last_seq: AtomicI64,
    lost: AtomicBool,
}

impl Lease {
    /// When the lease expires.
    pub(super) fn lease_ends(&self) -> Instant {
        *self.lease_ends.lock()
    }

    /// The sequence number of the newest known delivery.
    pub(super) fn last_seq(&self) -> i64 {
        self.last_seq.load(Ordering::Acquire)
    }

    /// Whether another worker or an operator has taken the lane. Further reports are then discarded.
    pub(super) fn is_lost(&self) -> bool {
        self.lost.load(Ordering::Acquire)
    }

    /// Applies the result of the recorder's write.
    pub(super) fn renew(&self, last_seq: i64, lease_ends: Instant) {
        self.last_seq.fetch_max(last_seq, Ordering::AcqRel);
        *self.lease_ends.lock() = lease_ends;
    }
}

impl Held {
    pub(super) fn add(&self, lane: &ClaimedLane, claimed_at: Instant) -> Arc<Lease> {
        let lease = Arc::new(Lease {
            epoch: lane.epoch,
            claimed_at,
            lease_ends: Mutex::new(claimed_at + lane.lease),
            last_seq: AtomicI64::new(lane.last_seq),
            lost: AtomicBool::new(false),
        });
        self.lanes.lock().insert(lane.lane_id, Arc::clone(&lease));
        lease
    }

    /// The lane as it was claimed under this epoch.
    pub(super) fn get(&self, lane_id: i64, epoch: i64) -> Option<Arc<Lease>> {
        self.lanes.lock().get(&lane_id).filter(|lease| lease.epoch == epoch).map(Arc::clone)
    }

    /// Removes a released lane, unless it has been claimed again.
    pub(super) fn remove(&self, lane_id: i64, epoch: i64) {
        let mut lanes = self.lanes.lock();
        if lanes.get(&lane_id).is_some_and(|lease| lease.epoch == epoch) {
            lanes.remove(&lane_id);
        }
    }

    /// Marks a claim as lost, which stops its task.
    pub(super) fn lose(&self, lane_id: i64, epoch: i64) {
        if let Some(lease) = self.get(lane_id, epoch) {
            lease.lost.store(true, Ordering::Release);
            self.remove(lane_id, epoch);
        }
    }

    /// Removes a lane whose claim may not have committed, unless it has been claimed again.
    pub(super) fn forget(&self, lane_id: i64, lease: &Arc<Lease>) {
        let mut lanes = self.lanes.lock();
        if lanes.get(&lane_id).is_some_and(|known| Arc::ptr_eq(known, lease)) {
            lanes.remove(&lane_id);
        }
    }

    /// Whether lanes must be released after their current request.
    pub(super) fn is_draining(&self) -> bool {
        self.set_draining.load(Ordering::Relaxed)
    }

    pub(super) fn set_draining(&self, wanted: bool) {
        self.set_draining.store(wanted, Ordering::Relaxed);
    }

    /// Whether a suspect lane is active, so that no other may start.
    pub(super) fn is_isolated(&self) -> bool {
        self.alone.load(Ordering::Relaxed)
    }

    pub(super) fn set_isolated(&self, wanted: bool) {
        self.alone.store(wanted, Ordering::Relaxed);
    }

    /// Bytes of bodies that were read and not sent yet.
    pub(super) fn body_bytes(&self) -> usize {
        self.body_bytes.load(Ordering::Relaxed)
    }

    /// Bytes of all bodies that claims and reads have returned, and that are still in memory.
    pub(super) fn read_bytes(&self) -> usize {
        self.body_bytes() + self.unbuffered_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn count_unbuffered(&self, deliveries: &[Delivery]) -> Unbuffered {
        let bytes = deliveries.iter().filter_map(|delivery| delivery.body.as_ref()).map(Bytes::len).sum();
        self.unbuffered_bytes.fetch_add(bytes, Ordering::Relaxed);
        Unbuffered { total: Arc::clone(&self.unbuffered_bytes), bytes }
    }

    pub(super) fn add_body_bytes(&self, bytes: usize) {
        self.body_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn take_body_bytes(&self, bytes: usize) {
        self.body_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}
