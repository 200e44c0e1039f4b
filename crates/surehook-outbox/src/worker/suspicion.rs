//! Schedules suspect lanes, which were active when workers crashed. Each runs alone, so that another crash is not
//! counted against other lanes.

use std::time::Instant;

/// The stage of isolating a suspect lane.
#[derive(Debug, Default)]
pub(super) enum Suspicion {
    #[default]
    None,
    /// Active lanes are being released, and nothing is claimed.
    MakingRoom { since: Instant },
    /// The suspect lane is running alone.
    Alone { since: Instant },
    /// Other lanes run for as long as the isolation took.
    Resting { until: Instant },
}

/// The kind of lane to claim next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    /// Ordinary lanes.
    Others,
    /// A suspect lane, once no other is active.
    Suspect,
}

impl Suspicion {
    /// Decides which kind of lane to claim next.
    pub(super) fn turn(&mut self, suspect_is_due: bool, now: Instant) -> Turn {
        if let Self::Alone { since } = *self {
            // This is called only after the suspect lane has finished.
            *self = Self::Resting { until: now + now.duration_since(since) };
        }
        let rests = matches!(*self, Self::Resting { until } if now < until);
        if !suspect_is_due || rests {
            if !rests {
                *self = Self::None;
            }
            return Turn::Others;
        }
        if !matches!(self, Self::MakingRoom { .. }) {
            *self = Self::MakingRoom { since: now };
        }
        Turn::Suspect
    }

    /// Records that a suspect lane starts running alone.
    pub(super) fn begins(&mut self, now: Instant) {
        let since = if let Self::MakingRoom { since } = *self { since } else { now };
        *self = Self::Alone { since };
    }

    /// Whether a suspect lane is running.
    pub(super) fn is_alone(&self) -> bool {
        matches!(self, Self::Alone { .. })
    }
}
