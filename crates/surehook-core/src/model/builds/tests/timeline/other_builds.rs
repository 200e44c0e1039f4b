//! The steps of a row that concern the other builds in the CI server's queue.

use jiff::SignedDuration;
use uuid::Uuid;

use super::{ENDPOINT_ID, Timeline, at, update};
use crate::model::builds::{BuildTarget, ExpectationState, QueueEntry, UpdateKind};

impl Timeline {
    /// A build of another repository is delivered to the endpoint. The following steps refer to it by this time.
    pub(in super::super) fn other(mut self, delivered_s: i64) -> Self {
        let push = update(delivered_s, 100 + self.queue.len() as i64, "other", UpdateKind::Advance).target;
        self.queue.push(QueueEntry {
            endpoint_id: ENDPOINT_ID,
            push: BuildTarget { repository_id: Uuid::max(), ..push },
            delivered_at: at(delivered_s),
            state: ExpectationState::Expected,
            started_at: None,
            progressed_at: None,
            decided_by: None,
            usual_duration: SignedDuration::ZERO,
            known_until: None,
            is_read_requested: false,
        });
        self
    }

    /// Changes the other build that was delivered at this time.
    pub(in super::super) fn with(mut self, delivered_s: i64, change: impl FnOnce(&mut QueueEntry)) -> Self {
        change(self.queue.iter_mut().find(|entry| entry.delivered_at == at(delivered_s)).unwrap());
        self
    }

    pub(in super::super) fn starts(self, delivered_s: i64, seconds: i64) -> Self {
        self.reports_state(delivered_s, seconds, ExpectationState::Running)
    }

    pub(in super::super) fn ends(self, delivered_s: i64, seconds: i64) -> Self {
        self.reports_state(delivered_s, seconds, ExpectationState::Finished)
    }

    /// `None` if the build is not shown as queued.
    pub(in super::super) fn expect_queued(mut self, seconds: i64, builds_ahead: Option<usize>) -> Self {
        let place = self.queue_at(seconds).place(self.awaited());
        if place.is_queued.then_some(place.builds_ahead) != builds_ahead {
            self.failures.push(format!("{}: at {seconds} s, expected {builds_ahead:?}, got {place:?}", self.name));
        }
        self
    }

    fn reports_state(self, delivered_s: i64, seconds: i64, state: ExpectationState) -> Self {
        self.with(delivered_s, |entry| {
            entry.state = state;
            entry.started_at.get_or_insert(at(seconds));
            entry.progressed_at = Some(at(seconds));
        })
    }
}
