//! Schedules suspect lanes, which were active when workers crashed. Each runs alone, so that another crash is not
//! counted against other lanes.
//!
//! A lane is suspect after two crashes, and the third makes its head a dead letter. The waits for the other lanes and
//! for the suspect one are limited, because a receiver can hang for an hour.

use std::time::{Duration, Instant};

/// The longest wait for the other lanes to end, and then for the suspect one. A request that takes longer is only waiting
/// for its receiver, which must not stop all other endpoints until the timeout.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The stage of isolating a suspect lane.
#[derive(Debug, Default)]
pub(super) enum Isolation {
    #[default]
    None,
    /// Active lanes are being released, and nothing is claimed.
    Draining { since: Instant },
    /// The suspect lane is running alone. `since` includes the draining.
    Isolated { since: Instant, alone_since: Instant },
    /// Other lanes run for as long as the isolation took.
    Cooldown { until: Instant },
}

/// The kind of lane to claim next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneKind {
    /// Ordinary lanes.
    Others,
    /// A suspect lane, once no other is active.
    Suspect,
}

impl Isolation {
    /// Decides which kind of lane to claim next.
    pub(super) fn next_kind(&mut self, suspect_is_due: bool, now: Instant) -> LaneKind {
        if let Self::Isolated { since, .. } = *self {
            // This is called only after the suspect lane has finished, or has had its time.
            *self = Self::Cooldown { until: now + now.duration_since(since) };
        }
        let is_cooling_down = matches!(*self, Self::Cooldown { until } if now < until);
        if !suspect_is_due || is_cooling_down {
            if !is_cooling_down {
                *self = Self::None;
            }
            return LaneKind::Others;
        }
        if !matches!(self, Self::Draining { .. }) {
            *self = Self::Draining { since: now };
        }
        LaneKind::Suspect
    }

    /// Records that a suspect lane starts running alone.
    pub(super) fn begin(&mut self, now: Instant) {
        let since = if let Self::Draining { since } = *self { since } else { now };
        *self = Self::Isolated { since, alone_since: now };
    }

    /// Whether the suspect lane must still wait for the active ones.
    pub(super) fn is_draining(&self, now: Instant) -> bool {
        matches!(self, Self::Draining { since } if now < *since + WAIT_MAX)
    }

    /// Whether the other lanes must still wait for the suspect one.
    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        matches!(self, Self::Isolated { alone_since, .. } if now < *alone_since + WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_hang_do_not_prolong_an_isolation() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut isolation = Isolation::default();
        assert_eq!(isolation.next_kind(true, at(0)), LaneKind::Suspect);
        assert!(isolation.is_draining(at(9)) && !isolation.is_draining(at(10)));
        isolation.begin(at(10));
        assert!(isolation.is_isolated(at(19)) && !isolation.is_isolated(at(20)));
        // The others then run for as long as they have waited, although another suspect is due.
        let kinds = [20, 39, 40].map(|seconds| isolation.next_kind(true, at(seconds)));
        assert_eq!(kinds, [LaneKind::Others, LaneKind::Others, LaneKind::Suspect]);
    }
}
