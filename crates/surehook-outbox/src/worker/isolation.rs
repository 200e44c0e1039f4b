//! Schedules suspect lanes, which were active when workers crashed. Each runs alone, so that another crash is not
//! counted against other lanes.

use std::time::Instant;

/// The stage of isolating a suspect lane.
#[derive(Debug, Default)]
pub(super) enum Isolation {
    #[default]
    None,
    /// Active lanes are being released, and nothing is claimed.
    Draining { since: Instant },
    /// The suspect lane is running alone.
    Isolated { since: Instant },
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
        if let Self::Isolated { since } = *self {
            // This is called only after the suspect lane has finished.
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
        *self = Self::Isolated { since };
    }

    /// Whether a suspect lane is running.
    pub(super) fn is_isolated(&self) -> bool {
        matches!(self, Self::Isolated { .. })
    }
}
