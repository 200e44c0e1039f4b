//! The state of one page at one receiver: whether its trigger or its resolve is due. Pure.

use std::ops::Range;
use std::time::{Duration, Instant};

use surehook_core::model::alerts::problem::page::PageMessage;
use uuid::Uuid;

use super::timer::FailureTimer;

/// The longest delay between attempts to send a message.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The outcome of an attempt to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    Accepted,
    /// It is invalid, and sending it again would not help.
    Rejected,
    /// The attempt failed and will be retried.
    Failed {
        /// Whether the message may have arrived anyway.
        uncertain: bool,
        /// The value of `Retry-After`.
        wait: Option<Duration>,
    },
}

/// The state of the page at the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Remote {
    Resolved,
    Open,
    /// A message may have arrived, but was not acknowledged.
    Unknown,
}

#[derive(Debug)]
pub(super) struct Transmission {
    pub(super) message: PageMessage,
    pub(super) timer: FailureTimer,
    /// The message to send is the trigger, and not the resolve.
    pub(super) is_open: bool,
    /// The receiver has accepted a trigger, and no resolve since.
    pub(super) is_acknowledged: bool,
    pub(super) attempts: Attempts,
    is_wanted: bool,
    remote: Remote,
}

/// The attempts at one message.
#[derive(Debug)]
pub(super) struct Attempts {
    pub(super) message_id: Uuid,
    pub(super) may_have_arrived: bool,
    is_rejected: bool,
    failures: u32,
    next_at: Option<Instant>,
}

impl Attempts {
    fn new() -> Self {
        Self { message_id: Uuid::new_v4(), may_have_arrived: false, is_rejected: false, failures: 0, next_at: None }
    }
}

impl Transmission {
    /// `remote` is the state that an earlier process has left.
    pub(super) fn new(message: PageMessage, remote: Remote) -> Self {
        let is_open = remote == Remote::Open;
        let timer = FailureTimer::default();
        Self { message, timer, is_open, is_acknowledged: is_open, attempts: Attempts::new(), is_wanted: true, remote }
    }

    /// Whether it is open here, or may be open at the receiver.
    pub(super) fn is_active(&self) -> bool {
        self.is_open || self.remote != Remote::Resolved
    }

    /// Records whether a check wants the page to be open. It opens when the timer's hold has passed.
    pub(super) fn observe(&mut self, is_wanted: bool, check: &Range<Instant>) {
        self.is_wanted = is_wanted;
        if self.is_open && !is_wanted {
            self.is_open = false;
            self.timer = FailureTimer::default();
            self.attempts = Attempts::new();
        } else if !self.is_open && self.timer.observe(is_wanted, check) {
            self.is_open = true;
            self.attempts = Attempts::new();
        }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        let needs_trigger = self.is_open && self.remote != Remote::Open;
        let needs_resolve = !self.is_wanted && self.remote != Remote::Resolved;
        let may_try = !self.attempts.is_rejected && self.attempts.next_at.is_none_or(|at| at <= now);
        may_try && (needs_trigger || needs_resolve)
    }

    pub(super) fn record(&mut self, outcome: SendOutcome, now: Instant) {
        match outcome {
            SendOutcome::Accepted => {
                self.remote = if self.is_open { Remote::Open } else { Remote::Resolved };
                self.is_acknowledged = self.is_open;
            }
            SendOutcome::Rejected => {
                self.remote = Remote::Unknown;
                self.attempts.is_rejected = true;
            }
            SendOutcome::Failed { uncertain, wait } => {
                if uncertain {
                    self.remote = Remote::Unknown;
                }
                let backoff = Duration::from_secs(2u64.saturating_pow(self.attempts.failures));
                self.attempts.failures += 1;
                self.attempts.next_at = Some(now + backoff.max(wait.unwrap_or_default()).min(RETRY_MAX));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use surehook_core::model::alerts::problem::Kind;

    use super::*;
    use crate::alerts::watchdog::recipient::blank_message;

    const SECOND: Duration = Duration::from_secs(1);

    fn transmission(remote: Remote, hold_s: u32) -> Transmission {
        let message = blank_message(&(Kind::DatabaseAway, String::new(), 1), Timestamp::UNIX_EPOCH);
        let mut transmission = Transmission::new(message, remote);
        transmission.timer.hold = hold_s * SECOND;
        transmission
    }

    /// Each character is a second: `x` is a failed check, `T` a trigger and `R` a resolve. The first attempts have
    /// these outcomes.
    fn play(mut transmission: Transmission, checks: &str, outcomes: &[SendOutcome]) -> String {
        let mut now = Instant::now();
        let mut outcomes = outcomes.iter().copied();
        let step = |check| {
            now += SECOND;
            transmission.observe(check == 'x', &(now..now));
            if !transmission.is_due(now) {
                return '.';
            }
            transmission.record(outcomes.next().unwrap_or(SendOutcome::Accepted), now);
            if transmission.is_open { 'T' } else { 'R' }
        };
        checks.chars().map(step).collect()
    }

    #[test]
    fn a_page_opens_when_its_failures_add_up_to_the_hold() {
        for (remote, checks, expected) in [
            (Remote::Resolved, "xxxxx..", "...T.R."),
            (Remote::Resolved, "xxx......xxx.", "............."),
            (Remote::Resolved, "xx..xx.", ".....TR"),
            (Remote::Unknown, "x..", ".R."),
            (Remote::Open, "xxxxx.", ".....R"),
        ] {
            assert_eq!(play(transmission(remote, 3), checks, &[]), expected, "{remote:?} {checks}");
        }
    }

    #[test]
    fn a_message_is_retried_and_only_a_trigger_that_may_have_arrived_is_resolved() {
        let refused = SendOutcome::Failed { uncertain: false, wait: None };
        let unanswered = SendOutcome::Failed { uncertain: true, wait: None };
        let busy = SendOutcome::Failed { uncertain: false, wait: Some(4 * SECOND) };
        for (outcomes, checks, expected) in [
            (&[refused, refused][..], "xxxxx", "TT.T."),
            (&[busy], "xxxxx", "T...T"),
            (&[refused], "x..", "T.."),
            (&[unanswered], "x..", "TR."),
            (&[SendOutcome::Rejected], "xx.", "T.R"),
            (&[SendOutcome::Accepted, unanswered], "x.xx", "TRT."),
        ] {
            assert_eq!(play(transmission(Remote::Resolved, 0), checks, outcomes), expected, "{outcomes:?}");
        }
    }
}
