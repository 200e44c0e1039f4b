//! Measures how long something has been failing, across short recoveries. Pure.

use std::ops::Range;
use std::time::{Duration, Instant};

/// Failures add up unless a recovery lasts this many times as long as they must.
const RECOVERY_FACTOR: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct FailureTimer {
    /// How long the failures must last.
    pub(super) hold: Duration,
    /// When the first began.
    pub(super) since: Option<Instant>,
    /// Whether there was a recovery between them.
    pub(super) is_flapping: bool,
    failing_for: Duration,
    healthy_for: Duration,
    checked_at: Option<Instant>,
}

impl FailureTimer {
    /// Records a check, which an unresponsive database makes long. Returns whether it failed, and the hold has passed.
    pub(super) fn observe(&mut self, is_failing: bool, check: &Range<Instant>) -> bool {
        let elapsed = check.end - self.checked_at.replace(check.end).unwrap_or(check.start);
        if is_failing {
            self.since.get_or_insert(check.start);
            self.is_flapping |= !self.healthy_for.is_zero();
            self.healthy_for = Duration::ZERO;
            self.failing_for += elapsed;
            return self.failing_for >= self.hold;
        }
        self.healthy_for += elapsed;
        if self.since.is_none() || self.healthy_for >= self.hold.saturating_mul(RECOVERY_FACTOR) {
            *self = Self { hold: self.hold, ..Self::default() };
        }
        false
    }
}
