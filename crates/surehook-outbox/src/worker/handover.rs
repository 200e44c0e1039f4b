//! Handover: a producer in the worker's process claims idle lanes in its own transaction. This saves a separate claim,
//! and its disk flush, before the request.
//!
//! The lanes then run like any others. If the producer drops its [`Handover`], it may or may not have committed, so the
//! claim loop scans for orphaned claims.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use jiff::Timestamp;

use super::Shared;
use super::feed::{Feed, WeakFeed};
use super::fence::Life;
use super::lane::InHand;
use super::recorder::{Report, Reports, WeakReports};
use super::scout::Known;
use crate::model::target::{NATIVE, Target};
use crate::store::claim::ClaimedLane;
use crate::store::enqueue::{self, Enqueued, NewEvent, enqueue_and_claim};
use crate::store::staged::Offer;
use crate::store::{DatabaseError, Sql};
use crate::worker::wake::Wake;

/// The maximum number of endpoints offered at once. The claim loop serves the rest.
const TARGETS_MAX: usize = 64;
/// How often a lane over its endpoint's limit checks for a free slot.
const SLOT_POLL: Duration = Duration::from_millis(5);

/// Holds the most recently started worker of this process, for producers to find.
#[derive(Clone, Debug, Default)]
pub(crate) struct Desk(Arc<Mutex<Option<Clerk>>>);

/// A weak reference to a worker.
#[derive(Clone, Debug)]
pub(super) struct Clerk {
    shared: Weak<Shared>,
    reports: WeakReports,
    feed: WeakFeed,
}

/// The lanes that a transaction has claimed for the worker in its process.
#[must_use = "call `committed` after the commit to start sending"]
#[derive(Debug)]
pub struct Handover {
    wake: Wake,
    more_is_due: bool,
    lanes: Vec<InHand>,
    worker: Option<Open>,
}

/// A worker that currently accepts lanes.
pub(super) struct Open {
    shared: Arc<Shared>,
    /// Keeps the recorder running, so that lanes can be released.
    reports: Reports,
    feed: WeakFeed,
    life: Life,
    targets: Vec<(Arc<Target>, Timestamp)>,
}

impl std::fmt::Debug for Open {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Open").field("worker", &self.shared.id).finish_non_exhaustive()
    }
}

impl Clerk {
    pub(super) fn new(shared: &Arc<Shared>, reports: &Reports, feed: &Feed) -> Self {
        Self { shared: Arc::downgrade(shared), reports: reports.downgrade(), feed: feed.downgrade() }
    }

    /// The worker, if it has capacity for at least one endpoint.
    pub(super) fn open(&self) -> Option<Open> {
        let mut open = self.open_without_targets()?;
        let shared = &open.shared;
        if shared.is_full_of_bodies() || shared.gate.in_hand() >= shared.settings.lanes_in_flight_max {
            return None;
        }
        let scene = shared.scout.follow().borrow().clone();
        let native = scene.endpoints.values().filter(|known| known.target.format == NATIVE);
        open.targets = native
            .filter(|known| shared.gate.is_wide_open(&known.target))
            .take(TARGETS_MAX)
            .map(|known| (Arc::clone(&known.target), known.version))
            .collect();
        (!open.targets.is_empty()).then_some(open)
    }

    /// The worker, for a starved lane of this endpoint. It may use the reserve that the claim loop has for idle endpoints.
    pub(super) fn open_for(&self, known: &Known) -> Option<Open> {
        let mut open = self.open_without_targets()?;
        open.targets.push((Arc::clone(&known.target), known.version));
        let shared = &open.shared;
        (!shared.is_full_of_bodies() && shared.gate.in_hand() / 2 < shared.settings.lanes_in_flight_max).then_some(open)
    }

    fn open_without_targets(&self) -> Option<Open> {
        let (shared, reports) = (self.shared.upgrade()?, self.reports.upgrade()?);
        let life = shared.fence.life()?;
        shared.takes_more().then(|| Open { shared, reports, feed: self.feed.clone(), life, targets: Vec::new() })
    }
}

impl Open {
    /// The endpoints and the number of lanes that a fan-out batch may claim.
    pub(super) fn offer(&self) -> Offer<'_> {
        let Shared { id, gate, settings, .. } = &*self.shared;
        let free = self.targets.iter().map(|(target, _)| gate.free(target));
        Offer { worker: *id, targets: &self.targets, lanes_max: free.fold(settings.lanes_per_claim, usize::min) }
    }

    /// Registers claimed lanes as held. Call it before the commit, or under `Doubts::claiming`: a committed claim that is not
    /// held may be given back.
    pub(super) fn hold(self, lanes: Vec<ClaimedLane>, claimed_at: Instant) -> Handover {
        let hand = |lane: ClaimedLane| {
            let (target, _) = self.targets.iter().find(|(target, _)| target.endpoint_id == lane.endpoint_id)?;
            let grip = self.shared.held.add(&lane, claimed_at);
            Some(InHand { target: Arc::clone(target), lane, grip, life: self.life })
        };
        let lanes = lanes.into_iter().filter_map(hand).collect();
        Handover { wake: self.shared.wake.clone(), more_is_due: false, lanes, worker: Some(self) }
    }
}

impl Desk {
    pub(super) fn staff(&self, clerk: Clerk) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(clerk);
    }

    fn open(&self) -> Option<Open> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.open()
    }
}

impl Wake {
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
        let Some(open) = self.desk().open() else {
            let enqueued = enqueue::enqueue(transaction, event).await?;
            return Ok((enqueued, Handover { wake: self.clone(), more_is_due: true, lanes: Vec::new(), worker: None }));
        };
        let claimed_at = Instant::now();
        let claimed = enqueue_and_claim(transaction, event, open.shared.id, &open.targets).await?;
        let mut handover = open.hold(claimed.lanes, claimed_at);
        handover.more_is_due = claimed.more_is_due;
        Ok((claimed.enqueued, handover))
    }
}

impl Handover {
    /// Call this after the commit. Starts the claimed lanes and wakes workers for the rest.
    pub fn committed(self) {
        self.start(false);
    }

    /// Like [`Handover::committed`], but a lane over its endpoint's limit waits for a request to end instead of being given back.
    pub(super) fn committed_over_limit(self) {
        self.start(true);
    }

    fn start(mut self, waits_for_slot: bool) {
        if self.more_is_due {
            self.wake.wake();
        }
        let Some(worker) = self.worker.take() else { return };
        for in_hand in self.lanes.drain(..) {
            if let Some(feed) = worker.feed.upgrade().filter(|_| worker.shared.takes_more()) {
                let (shared, target) = (Arc::clone(&worker.shared), Arc::clone(&in_hand.target));
                let lane = in_hand.task(&shared, &worker.reports, &feed);
                let task = async move {
                    let deadline = Instant::now() + target.timeout;
                    while waits_for_slot
                        && shared.gate.is_over(&target)
                        && shared.takes_more()
                        && Instant::now() < deadline
                    {
                        tokio::time::sleep(SLOT_POLL).await;
                    }
                    lane.await;
                };
                worker.shared.handed.spawn_on(task, &worker.shared.runtime);
            } else {
                worker.reports.send(Report::give_back(&in_hand.lane));
            }
        }
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        let Some(worker) = self.worker.as_ref().filter(|_| !self.lanes.is_empty()) else { return };
        for lane in &self.lanes {
            worker.shared.held.forget(lane.lane.lane_id, &lane.grip);
        }
        worker.shared.doubts.about(self.lanes.iter().map(|in_hand| in_hand.lane.lane_id));
        self.wake.wake_here();
    }
}
