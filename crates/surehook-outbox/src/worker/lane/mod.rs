//! The task of one claimed lane: sends its deliveries in order until one fails, and reports to the recorder.
//!
//! For example, a lane has deliveries 5 to 7. The receiver accepts 5, so the task reports that and sends 6, without
//! waiting for the report to be written. Delivery 6 gets a 503. The task reports the attempt, releases the lane until the
//! retry is due, and ends. The next claim, by any worker, starts at 6, and 7 waits behind it.

mod body;
mod gating;
mod overtaking;
mod report;
mod sending;
mod withholding;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::crash::point;
use surehook_runtime::error::error_chain;
use tokio::sync::oneshot;
use uuid::Uuid;

use self::report::Attempted;
use self::sending::{NotSent, Turn};
use super::Shared;
use super::assess::log;
use super::feed::{Feed, Prefetched};
use super::fence::Generation;
use super::held::Lease;
use super::reports::Reports;
use super::settings_checks::{ClaimedSettings, SettingsState};
use super::unrecorded::LaneAccount;
use crate::model::delivery::Delivery;
use crate::model::end_reason::EndReason;
use crate::model::retry::{AttemptOutcome, DeadLetterReason, Head};
use crate::model::target::Target;
use crate::store::lanes::claim::{ClaimedLane, Range};
use crate::store::lanes::record::Release;
use crate::store::lanes::workers::Freed;

/// A delivery is dead-lettered after this many worker crashes.
const CRASHES_MAX: i32 = 3;

/// A lane yields after this many deliveries if other lanes are waiting for its slot.
const QUANTUM: usize = 100;

/// Prefetching starts when the buffer falls to the read size divided by this, so that it does not run empty.
const PREFETCH_DIVISOR: usize = 2;

/// The read size doubles with each read, up to this multiple of the initial size.
const READ_GROWS_TO: usize = 8;

/// The read size grows only while all lanes together buffer fewer bytes than this.
const READ_GROWS_BELOW: usize = 8 * 1024 * 1024;

/// While the worker's buffer is half full, a lane that waits this long discards what it has read ahead.
const SLOW_AFTER: Duration = Duration::from_millis(100);

/// A lane that has waited this long for the recorder frees its slot and its buffer.
const RECORDER_WAIT_MAX: Duration = Duration::from_secs(1);

/// How often a lane renews its lease while it waits for a body or for its gate.
const RENEW_EVERY: Duration = Duration::from_secs(2);

/// A claimed lane and the context that its task needs.
#[derive(Debug)]
pub(super) struct HeldLane {
    pub(super) target: Arc<Target>,
    pub(super) lane: ClaimedLane,
    pub(super) lease: Arc<Lease>,
    /// The worker's generation at the time of the claim.
    pub(super) generation: Generation,
}

impl HeldLane {
    /// The lane's task. It is boxed to avoid copying several kilobytes when it is spawned.
    pub(super) fn task(
        self,
        shared: &Arc<Shared>,
        reports: &Reports,
        feed: &Feed,
    ) -> Pin<Box<impl Future<Output = ()> + Send + 'static + use<>>> {
        shared.limiter.enter(self.lane.endpoint_id);
        Box::pin(LaneRun::new(Arc::clone(shared), reports.clone(), feed.clone(), self).run())
    }
}

struct LaneRun {
    shared: Arc<Shared>,
    reports: Reports,
    feed: Feed,
    target: Arc<Target>,
    lane: ClaimedLane,
    lease: Arc<Lease>,
    /// The worker's generation at the time of the claim.
    generation: Generation,
    /// Read and not sent yet.
    buffer: VecDeque<Delivery>,
    /// The read in progress.
    prefetch: Option<oneshot::Receiver<Prefetched>>,
    /// Everything up to here was read, or is being read.
    read_to: i64,
    /// The maximum number of deliveries per read.
    read_max: usize,
    /// The receiver accepted the previous delivery as new.
    previous_was_new: bool,
    unrecorded: LaneAccount,
}

/// Whether the lane continues.
enum Step {
    Continue,
    /// The release has been reported.
    Released,
}

/// The next item of a lane.
enum NextItem {
    Delivery(Box<Delivery>),
    /// The delivery's row does not exist.
    Missing,
    /// The lane is empty, or the read failed.
    Nothing,
}

impl LaneRun {
    fn new(shared: Arc<Shared>, reports: Reports, feed: Feed, held: HeldLane) -> Self {
        let HeldLane { target, mut lane, lease, generation } = held;
        let buffer = VecDeque::from(std::mem::take(&mut lane.deliveries));
        shared.held.add_body_bytes(buffer.iter().map(size).sum());

        let read_to = lane.done_seq;
        let read_max = shared.deliveries_per_read();
        let mut run = Self {
            shared,
            reports,
            feed,
            target,
            lane,
            lease,
            generation,
            buffer,
            prefetch: None,
            read_to,
            read_max,
            previous_was_new: false,
            unrecorded: LaneAccount::default(),
        };
        run.keep_contiguous();
        run
    }

    /// Sends deliveries, reports each attempt, and releases the lane.
    async fn run(mut self) {
        let mut head = self.lane.head;
        let mut done = self.lane.done_seq;
        let mut sent = 0;

        while self.wait_for_recorder().await && !self.should_release(sent) {
            let found = match self.next(done).await {
                NextItem::Delivery(delivery) => Some(*delivery),
                NextItem::Missing => None,
                NextItem::Nothing => break,
            };
            let _counted = self.shared.held.count_unbuffered(found.as_slice());

            match self.step(done + 1, found, &mut head).await {
                Step::Continue => {
                    done += 1;
                    sent += 1;
                    // A delivery that is missing was not read.
                    self.read_to = self.read_to.max(done);
                    head = Head::default();
                }
                Step::Released => return,
            }
        }

        self.release_unless_lost(done, head, Release::Now);
    }

    /// Waits while too many results are unrecorded. Returns whether the lane may continue.
    async fn wait_for_recorder(&self) -> bool {
        let all = &self.shared.unrecorded;
        all.has_room_for(&self.unrecorded)
            || tokio::time::timeout(RECORDER_WAIT_MAX, all.wait_for_room(&self.unrecorded)).await.is_ok()
    }

    /// Whether to release the lane after `sent` deliveries.
    fn should_release(&self, sent: usize) -> bool {
        let shared = &self.shared;
        let endpoint_id = self.target.endpoint_id;
        !shared.serves(&self.target)
            || shared.held.is_draining()
            || self.lease.is_lost()
            || self.settings_state() == SettingsState::Changed
            || (sent >= 1 && self.lane.crashes > 0)
            || (sent >= QUANTUM && shared.limiter.should_yield(endpoint_id))
            || shared.limiter.is_over(&self.target)
    }

    fn settings_state(&self) -> SettingsState {
        self.shared.settings_checks.state(self.claimed_settings())
    }

    fn claimed_settings(&self) -> ClaimedSettings {
        ClaimedSettings {
            endpoint_id: self.target.endpoint_id,
            updated_at: self.target.version().updated_at,
            claimed_at: self.lease.claimed_at,
        }
    }

    /// Waits for the receiver or its rate limit. Slow lanes together keep at most half of the worker's buffer meanwhile,
    /// because a full one stops all claims.
    async fn wait_for<T>(&mut self, mut event: Pin<&mut impl Future<Output = T>>) -> T {
        if !self.buffer.is_empty() && self.shared.is_buffer_half_full() {
            if let Ok(output) = tokio::time::timeout(SLOW_AFTER, event.as_mut()).await {
                return output;
            }
            self.discard_buffer();
        }
        event.await
    }

    /// The deliveries are read again when they are needed, one at a time while memory is scarce.
    fn discard_buffer(&mut self) {
        let was_full = self.shared.is_buffer_full();
        self.read_to -= i64::try_from(self.buffer.len()).unwrap_or(0);
        self.shared.held.take_body_bytes(self.buffer.drain(..).map(|delivery| size(&delivery)).sum());
        self.prefetch = None;
        self.read_max = 1;
        if was_full {
            self.shared.wake.wake_here();
        }
    }

    /// Takes the delivery after `done`, and prefetches the following ones.
    async fn next(&mut self, done: i64) -> NextItem {
        let last_seq = self.lease.last_seq();
        if done >= last_seq {
            return NextItem::Nothing;
        }

        if self.buffer.is_empty() && self.prefetch.is_none() && !self.start_prefetch(last_seq) {
            return NextItem::Nothing;
        }
        if self.buffer.is_empty()
            && let Some(prefetch) = self.prefetch.take()
        {
            let Ok(read) = prefetch.await else { return NextItem::Nothing };
            self.extend_buffer(read.deliveries);
        }

        let Some(delivery) = self.buffer.pop_front() else { return NextItem::Missing };
        self.shared.held.take_body_bytes(size(&delivery));

        if self.buffer.len() <= self.read_max / PREFETCH_DIVISOR
            && self.prefetch.is_none()
            && self.lane.crashes == 0
            && self.read_to < last_seq
        {
            self.start_prefetch(last_seq);
        }
        NextItem::Delivery(Box::new(delivery))
    }

    /// Requests the next deliveries. Returns false if the endpoint has left the workload, as one with large settings does
    /// at the end of its turn.
    fn start_prefetch(&mut self, last_seq: i64) -> bool {
        if !self.shared.poller.has_endpoint(self.target.endpoint_id) {
            return false;
        }

        self.read_max = if self.shared.held.body_bytes() < READ_GROWS_BELOW {
            let most = self.shared.settings.deliveries_per_read.saturating_mul(READ_GROWS_TO);
            self.read_max.saturating_mul(2).min(most)
        } else {
            self.read_max.min(self.shared.deliveries_per_read())
        };

        let read_max = i64::try_from(self.read_max).unwrap_or(i64::MAX);
        let after_seq = self.read_to;
        let until_seq = last_seq.min(self.read_to.saturating_add(read_max));
        let format = self.target.format.clone();
        self.prefetch = Some(self.feed.request(Range { lane_id: self.lane.lane_id, after_seq, until_seq, format }));
        true
    }

    fn extend_buffer(&mut self, read: Vec<Delivery>) {
        self.shared.held.add_body_bytes(read.iter().map(size).sum());
        self.buffer.extend(read);
        self.keep_contiguous();
    }

    /// Discards the deliveries after a gap. They are read again later.
    fn keep_contiguous(&mut self) {
        let joined =
            self.buffer.iter().zip(self.read_to + 1..).take_while(|(delivery, seq)| delivery.seq == *seq).count();
        for delivery in self.buffer.drain(joined..) {
            self.shared.held.take_body_bytes(size(&delivery));
        }
        self.read_to += i64::try_from(joined).unwrap_or(0);
    }

    /// Handles one delivery.
    async fn step(&mut self, seq: i64, found: Option<Delivery>, head: &mut Head) -> Step {
        let Some(mut delivery) = found else {
            return self.dead_letter_unsent(
                missing(seq),
                seq,
                *head,
                DeadLetterReason::RowMissing,
                "its row is missing",
            );
        };

        if self.is_withheld(&delivery) {
            return self.withhold(&delivery, *head, EndReason::LeftToForge);
        }

        if self.lane.crashes >= CRASHES_MAX && seq == self.lane.done_seq + 1 {
            let message = "three workers crashed while handling it";
            return self.dead_letter_unsent(delivery, seq, *head, DeadLetterReason::CrashedWorker, message);
        }

        let (sent, details) = match self.send(&mut delivery, head, Turn::Head).await {
            Ok(result) => result,
            Err(not_sent) => return self.conclude_unsent(delivery, *head, not_sent),
        };
        point("send.answered");

        let attempted = self.assess(&delivery, *head, sent, details).await;
        self.previous_was_new = attempted.verdict.outcome == AttemptOutcome::Success;
        log(&self.target.name, &delivery, &attempted.verdict, &attempted.sent);

        if attempted.may_be_overtaken {
            return Box::pin(self.conclude_or_overtake(delivery, attempted)).await;
        }
        self.conclude(delivery, attempted)
    }

    fn conclude_unsent(&self, delivery: Delivery, head: Head, not_sent: NotSent) -> Step {
        let seq = delivery.seq;
        match not_sent {
            NotSent::Dead(reason, message) => return self.dead_letter_unsent(delivery, seq, head, reason, &message),
            NotSent::Withheld => return self.withhold(&delivery, head, EndReason::WithheldByGate),
            NotSent::Postponed(release) => self.release_unless_lost(seq - 1, head, release),
            NotSent::Waiting(reason, release) => self.postpone(seq - 1, head, reason, release),
        }
        Step::Released
    }

    /// Frees the lane after a panic without waiting for the lease. The next claim counts a crash, so a delivery that
    /// keeps causing panics is dead-lettered.
    fn release_after_panic(&self) {
        let shared = Arc::clone(&self.shared);
        let lane_id = self.lane.lane_id;
        let epoch = self.lane.epoch;
        tracing::error!(endpoint = %self.target.name, lane_id, "a lane task panicked (this is a bug; please report it); its delivery will be retried");

        let free = async move {
            match shared.end_claim(lane_id, epoch).await {
                Ok(Freed::Yes) => shared.wake.wake_here(),
                Ok(Freed::Locked) => tracing::debug!(lane_id, "the lane is locked; waiting for its lease to expire"),
                Err(error) => {
                    tracing::debug!(error = %error_chain(&error), lane_id, "cannot release the lane; waiting for its lease to expire");
                }
            }
        };
        self.shared.handed.spawn_on(free, &self.shared.runtime);
    }
}

impl Drop for LaneRun {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.release_after_panic();
        }
        self.shared.held.take_body_bytes(self.buffer.iter().map(size).sum());
        self.shared.limiter.leave(self.target.endpoint_id);
    }
}

fn size(delivery: &Delivery) -> usize {
    size_of::<Delivery>() + delivery.headers.len() + delivery.body.as_ref().map_or(0, bytes::Bytes::len)
}

/// A placeholder for a delivery whose row is missing.
fn missing(seq: i64) -> Delivery {
    Delivery { seq, delivery_id: Uuid::new_v4(), headers: "{}".into(), ..Delivery::default() }
}

/// A random number from 0 up to, not including, 1.
fn jitter() -> f64 {
    // Missing randomness is no reason to stop delivering.
    getrandom::u32().map_or(0.5, |number| f64::from(number) / (f64::from(u32::MAX) + 1.0))
}

#[cfg(test)]
mod tests {
    #[test]
    fn jitter_varies() {
        let drawn: Vec<f64> = (0..100).map(|_| super::jitter()).collect();
        assert!(drawn.iter().any(|number| *number < 0.4) && drawn.iter().any(|number| *number > 0.6), "{drawn:?}");
    }
}
