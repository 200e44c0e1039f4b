//! The retry rules that depend on how long a delivery has been failing. Pure.
//!
//! A page must describe the present, so a delivery gets a fresh attempt shortly before it would cause one.
//!
//! A failure counts toward a dead letter only if its whole wait has passed. That one rule covers the fresh attempt,
//! tests, changed settings and requested retries.

use std::time::Duration;

use super::retry::{self, AttemptOutcome, AttemptResponse, DeadLetterReason, Head, Next, Policy, Schedule, Verdict};

/// The time from the first failure to the fresh attempt.
pub(crate) const FRESH_ATTEMPT_AFTER: Duration = Duration::from_secs(60);

/// The recorded attempts of a lane's head.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailureHistory {
    /// The time since the first attempt. Unlike [`Head::age`], it includes outages.
    pub(crate) failing_for: Duration,
    /// The time from the start of the previous failure of the same class, a rejection or a transient failure, to the
    /// start of the current attempt. `None` if there was none.
    pub(crate) since_same_class: Option<Duration>,
    /// The receiver has accepted a later delivery of the lane.
    pub(crate) is_overtaken: bool,
}

/// A delivery whose retry has just failed.
pub(crate) struct FailedRetry {
    pub(crate) policy: Policy,
    pub(crate) schedule: Schedule,
    /// The delivery's state before this attempt.
    pub(crate) before: Head,
    pub(crate) answer: AttemptResponse,
    pub(crate) history: FailureHistory,
}

impl FailedRetry {
    /// Corrects the verdict of the retry policy. `jitter` is a random number in `0.0..1.0`.
    pub(crate) fn revise(&self, mut verdict: Verdict, jitter: f64) -> Verdict {
        let is_rejected = verdict.outcome == AttemptOutcome::Strike;
        if self.is_ahead_of_schedule(is_rejected) && verdict.next != Next::Dead(DeadLetterReason::MaxAge) {
            verdict.head.strikes = self.before.strikes;
            verdict.head.unanswered = self.before.unanswered;
            let wait = self.schedule.wait(&verdict.head, is_rejected);
            verdict.next = Next::Retry(retry::delay(&self.policy, wait, self.answer, jitter));
        }
        if let (Next::Retry(delay), Some(fresh_in)) = (verdict.next, self.fresh_attempt_in()) {
            verdict.next = Next::Retry(delay.min(fresh_in));
        }
        verdict
    }

    /// Whether a 404 has lasted so long that it may concern only this delivery.
    pub(crate) fn may_be_overtaken(&self, verdict: &Verdict) -> bool {
        let is_in_doubt = verdict.outcome == AttemptOutcome::Busy && self.has_used_attempts();
        self.is_not_found() && matches!(verdict.next, Next::Retry(_)) && (is_in_doubt || self.history.is_overtaken)
    }

    /// An attempt that was brought forward, for whatever reason, must not make a dead letter sooner.
    fn is_ahead_of_schedule(&self, is_rejected: bool) -> bool {
        let wait = self.shortest(self.schedule.wait(&self.before, is_rejected));
        self.history.since_same_class.is_some_and(|waited| waited < wait)
    }

    fn fresh_attempt_in(&self) -> Option<Duration> {
        if !self.schedule.has_fresh_attempt || self.history.failing_for >= FRESH_ATTEMPT_AFTER {
            return None;
        }
        let remaining = FRESH_ATTEMPT_AFTER - self.history.failing_for;
        match self.answer {
            AttemptResponse::Status(_, Some(requested)) if requested > remaining => None,
            _ => Some(remaining),
        }
    }

    /// A 404 with `Retry-After` says that the receiver is unavailable.
    fn is_not_found(&self) -> bool {
        self.answer == AttemptResponse::Status(404, None)
    }

    /// Transient failures follow each other quickly, so they must also have lasted as long as that many rejections
    /// would, or until the fresh attempt.
    fn has_used_attempts(&self) -> bool {
        if self.before.attempts + 1 < self.policy.max_attempts {
            return false;
        }
        let wait_after = |strikes| self.shortest(self.schedule.wait(&Head { strikes, ..Head::default() }, true));
        let rejections_take: Duration = (1..self.policy.max_attempts).map(wait_after).sum();
        let failing_for = self.history.failing_for;
        failing_for >= rejections_take || (self.schedule.has_fresh_attempt && failing_for >= FRESH_ATTEMPT_AFTER)
    }

    /// A wait with the least jitter, and without `Retry-After`.
    fn shortest(&self, wait: Duration) -> Duration {
        retry::delay(&self.policy, wait, AttemptResponse::Unsendable, 0.0)
    }
}

#[cfg(test)]
#[path = "waiting_test.rs"]
mod tests;
