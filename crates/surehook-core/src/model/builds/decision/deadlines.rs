//! Applies the deadlines for a first status and for a result.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};
use utoipa::ToSchema;

use crate::model::builds::labels::coverage::Coverage;
use crate::model::builds::policy::Limits;

/// The progress of a build that an endpoint expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, IntoStaticStr, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ExpectationState {
    Expected,
    Running,
    Finished,
    Missing,
    Dismissed,
}

/// The part of an expectation that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expectation {
    pub state: ExpectationState,
    pub started_at: Option<Timestamp>,
    /// The start of both deadlines.
    pub counted_from: Timestamp,
}

impl Expectation {
    /// The next deadline, if one applies.
    pub fn due_at(self, (within_s, result_within_s): Limits) -> Option<Timestamp> {
        let first = self.started_at.is_none().then_some(within_s);
        let seconds = first.into_iter().chain(result_within_s).min()?;
        self.counted_from.checked_add(SignedDuration::from_secs(seconds.into())).ok()
    }

    /// Whether the change to `next` is a new miss.
    pub fn becomes_missing(self, next: Self) -> bool {
        !self.is_past_deadline() && next.state == ExpectationState::Missing
    }

    /// Whether its deadline has been dealt with.
    pub fn is_past_deadline(self) -> bool {
        matches!(self.state, ExpectationState::Missing | ExpectationState::Dismissed)
    }

    /// Applies the deadlines. A dismissed build changes only when it reports.
    pub(crate) fn advance(self, coverage: Coverage<'_>, limits: Limits, now: Timestamp) -> Self {
        // A later poll or result has shown that its statuses belong to another ref, or prove no build.
        if coverage.has_only_foreign_builds && self.started_at.is_some() && !self.is_past_deadline() {
            return Self {
                state: ExpectationState::Expected,
                started_at: None,
                counted_from: now.max(self.counted_from),
            };
        }

        if self.state == ExpectationState::Finished {
            // A further stage or a rerun gets the whole time for its result.
            let is_awaited = !coverage.has_result() && coverage.ending.is_none() && !coverage.is_optional;
            let Some(pending) = coverage.status.filter(|_| is_awaited) else { return self };
            return Self { state: ExpectationState::Running, counted_from: now.max(pending.created_at), ..self };
        }

        let mut next = Self { started_at: self.started_at.or(coverage.started_at), ..self };
        // A build that starts late gets the whole time for its result.
        if self.is_past_deadline() && next.started_at != self.started_at {
            next.counted_from = now;
        }
        if let Some(approved_at) = coverage.approved_at {
            next.counted_from = next.counted_from.max(approved_at);
        }

        if self.state == ExpectationState::Dismissed && !coverage.has_result() {
            let has_started = next != self && coverage.ending.is_none();
            return if has_started { Self { state: ExpectationState::Running, ..next } } else { self };
        }

        next.state = next.state_at(coverage, limits, now);
        next
    }

    /// The state that the coverage and the deadlines give it, whichever state it had.
    fn state_at(self, coverage: Coverage<'_>, limits: Limits, now: Timestamp) -> ExpectationState {
        let is_overdue = self.due_at(limits).is_some_and(|due_at| due_at <= now);
        if coverage.has_result() {
            ExpectationState::Finished
        } else if coverage.ending.is_some() || (is_overdue && coverage.is_optional) {
            ExpectationState::Dismissed
        } else if is_overdue {
            ExpectationState::Missing
        } else if self.started_at.is_some() {
            ExpectationState::Running
        } else {
            ExpectationState::Expected
        }
    }
}
