//! The reports of lanes, and the channel that carries them to the recorder.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::unrecorded::{RESULTS_MAX, ResultCharge};
use crate::store::lanes::claim::ClaimedLane;
use crate::store::lanes::record::{Attempt, DeadLetter, LaneState, Release};
use crate::store::operate::DeadLetterState;

/// Beyond the limit on unrecorded results, an active lane can report one attempt and its release.
const REPORTS_PER_LANE: usize = 2;

/// A lane's progress after a delivery.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) endpoint_id: Uuid,
    pub(super) lane: Option<LaneState>,
    pub(super) attempts: Vec<Attempt>,
    pub(super) dead: Vec<DeadLetter>,
    pub(super) replays_ended: Vec<(i64, Uuid, DeadLetterState)>,
    pub(super) pauses: Vec<(i64, Uuid, String)>,
    pub(super) succeeded: bool,
    pub(super) charges: Vec<ResultCharge>,
}

impl Report {
    /// Releases a lane unchanged.
    pub(super) fn release(lane: &ClaimedLane) -> Self {
        let lane = LaneState {
            lane_id: lane.lane_id,
            epoch: lane.epoch,
            done_seq: lane.done_seq,
            head: lane.head,
            first_tried_at: None,
            last_error: None,
            wait_reason: None,
            release: Some(Release::Now),
            lease: Duration::ZERO,
        };
        Self { lane: Some(lane), ..Self::default() }
    }

    /// The memory of its texts and bodies.
    pub(super) fn content_bytes(&self) -> usize {
        let mut bytes = 0;
        for attempt in &self.attempts {
            bytes += attempt.response_body.as_ref().map_or(0, Vec::capacity);
            bytes += attempt.error.as_ref().map_or(0, String::len);
            bytes += attempt.response_headers.as_ref().map_or(0, Bytes::len);
        }
        for letter in &self.dead {
            bytes += letter.delivery.headers.len() + letter.delivery.body.as_ref().map_or(0, Bytes::len);
        }
        bytes
    }

    pub(super) fn charged_bytes(&self) -> usize {
        self.charges.iter().map(|charge| charge.bytes).sum()
    }

    /// When its oldest result was reported.
    pub(super) fn since(&self) -> Option<Instant> {
        self.charges.first().map(|charge| charge.since)
    }

    /// How long its requests took.
    pub(super) fn request_time(&self) -> Duration {
        self.attempts.iter().map(|attempt| attempt.duration).sum()
    }

    /// Whether it is the success of a lane's last known delivery, so that no delivery waits until it is written.
    pub(super) fn can_wait(&self) -> bool {
        self.succeeded && self.lane.as_ref().is_some_and(|lane| lane.release == Some(Release::Now))
    }
}

/// The lanes' end of the channel.
#[derive(Clone)]
pub(super) struct Reports(mpsc::Sender<Report>);

/// A sender that does not keep the recorder running, for holders that may outlive the worker.
#[derive(Clone, Debug)]
pub(super) struct WeakReports(mpsc::WeakSender<Report>);

impl WeakReports {
    /// Returns `None` if the recorder accepts no more reports.
    pub(super) fn upgrade(&self) -> Option<Reports> {
        self.0.upgrade().map(Reports)
    }
}

impl Reports {
    pub(super) fn downgrade(&self) -> WeakReports {
        WeakReports(self.0.downgrade())
    }

    pub(super) fn send(&self, report: Report) {
        // The recorder outlives the lanes, except after a hard stop.
        if let Err(error) = self.0.try_send(report) {
            tracing::warn!(%error, "the recorder cannot take a result; the delivery will be repeated");
        }
    }
}

/// The channel does not fill up, because lanes and claims pause first.
pub(super) fn channel(lanes_max: usize) -> (Reports, mpsc::Receiver<Report>) {
    let (sender, receiver) = mpsc::channel(RESULTS_MAX + REPORTS_PER_LANE * lanes_max);
    (Reports(sender), receiver)
}

/// Adds a later report of the same claim.
pub(super) fn merge(old: &mut Report, new: Report) {
    let before = std::mem::replace(&mut old.lane, new.lane);
    if let (Some(before), Some(now)) = (before, old.lane.as_mut())
        && before.done_seq == now.done_seq
    {
        now.first_tried_at = now.first_tried_at.or(before.first_tried_at);
        now.last_error = now.last_error.take().or(before.last_error);
    }
    old.attempts.extend(new.attempts);
    old.dead.extend(new.dead);
    old.replays_ended.extend(new.replays_ended);
    old.pauses.extend(new.pauses);
    old.charges.extend(new.charges);
    old.succeeded |= new.succeeded;
}
