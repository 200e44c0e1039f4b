//! Predicts how many more attempts a rejected delivery gets before it becomes a dead letter. Pure.
//!
//! That is not simply `max_attempts` less the rejections so far, because an attempt that comes ahead of its schedule
//! does not count. The fresh attempt a minute after the first failure is usually one; see `waiting`.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::endpoint::Endpoint;
use super::retry::{self, AttemptResponse, Head, Policy, Schedule};
use super::waiting::FRESH_ATTEMPT_AFTER;

/// Delays are stored in whole milliseconds, so the fresh attempt can be due slightly before its time.
const ROUNDING: Duration = Duration::from_millis(2);

/// The next attempt of a delivery whose last one was rejected.
#[derive(Clone, Copy, Debug)]
pub struct NextAttempt {
    /// The rejections that have counted so far.
    pub strikes: u32,
    /// The time from the first attempt to this one.
    pub after_first: Duration,
    /// The time from the last attempt to this one.
    pub after_last: Duration,
    /// Whether the last response had `Retry-After`, which can lengthen every later wait.
    pub follows_retry_after: bool,
}

impl NextAttempt {
    /// The number of attempts from this one on, if the receiver rejects them all and nobody asks for a retry. It is a
    /// range if it depends on jitter, `Retry-After` or `max_age`.
    pub fn attempts_left(self, endpoint: &Endpoint) -> RangeInclusive<u32> {
        let (policy, schedule) = retry::limits_of(endpoint);
        self.attempts_left_under(&policy, schedule)
    }

    pub(super) fn attempts_left_under(self, policy: &Policy, schedule: Schedule) -> RangeInclusive<u32> {
        let wait = |strikes, jitter| {
            let wanted = schedule.wait(&Head { strikes, ..Head::default() }, true);
            retry::delay(policy, wanted, AttemptResponse::Unsendable, jitter)
        };

        // Each number of rejections below the limit is followed by a wait and a further attempt.
        let is_counted = self.after_last >= wait(self.strikes, 0.0);
        let waits = if is_counted {
            self.strikes + 1..policy.max_attempts
        } else {
            self.strikes..policy.max_attempts.max(self.strikes + 1)
        };

        let (mut fewest, mut most) = (1, 1);
        let (mut earliest, mut latest) = (self.after_first, self.after_first);
        let mut awaits_fresh_attempt = schedule.has_fresh_attempt && self.after_first + ROUNDING < FRESH_ATTEMPT_AFTER;
        for strikes in waits {
            let may_have_expired = latest > policy.max_age;
            fewest += u32::from(!may_have_expired);
            most += 1;
            earliest += wait(strikes, 0.0);
            latest += wait(strikes, 1.0);

            // The fresh attempt is an extra one if it cuts this wait short whatever the jitter is.
            if awaits_fresh_attempt && latest >= FRESH_ATTEMPT_AFTER {
                awaits_fresh_attempt = false;
                let is_extra = earliest > FRESH_ATTEMPT_AFTER && !self.follows_retry_after;
                fewest += u32::from(is_extra && policy.max_age >= FRESH_ATTEMPT_AFTER);
                most += 1;
            }
        }

        // Longer waits can reach the fresh attempt although the usual ones end before it.
        most += u32::from(awaits_fresh_attempt && self.follows_retry_after && most > 1);
        fewest..=most
    }
}
