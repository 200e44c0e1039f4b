//! Decides whether a running process may send from the data that its database has now. Pure.
//!
//! The decision uses only values that travel with the data. A crash, a failover and a restore of the installation's own
//! backup keep them. Refreshing a copy from its original changes them.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

/// How long after its recorded time a resume may become visible.
const COMMIT_DELAY_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Whether a process may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseState {
    /// It may.
    Sending,
    /// Its database is paused.
    Paused,
    /// Its database now has the data of another one, which is not paused.
    Replaced,
}

/// One reading of `surehook_installation`. All times are the database's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PauseReading {
    pub(crate) installation_id: Uuid,
    pub(crate) pause_id: Option<Uuid>,
    pub(crate) is_paused: bool,
    pub(crate) resumed_at: Option<Timestamp>,
    pub(crate) created_at: Option<Timestamp>,
    pub(crate) read_at: Timestamp,
}

/// A process's memory of its database.
#[derive(Debug)]
pub(crate) struct PauseMemory {
    /// The last reading of data that the process has accepted as its own.
    own: PauseReading,
    /// Anything earlier may have happened in another database, and have arrived in its dump.
    recent_since: Timestamp,
    pub(crate) state: PauseState,
}

impl PauseState {
    /// Why the process sends nothing, and what to do.
    pub fn problem(self) -> Option<&'static str> {
        match self {
            Self::Sending => None,
            Self::Paused => Some("this installation is paused, and sends nothing until: surehook restore --resume"),
            Self::Replaced => Some(
                "the database was replaced by another one, so this process sends nothing. If it is a copy, run `surehook \
                 restore --paused` before any process restarts. To send from it, run `surehook restore --resume`",
            ),
        }
    }
}

impl PauseMemory {
    pub(crate) fn new(own: PauseReading) -> Self {
        let state = if own.is_paused { PauseState::Paused } else { PauseState::Sending };
        Self { own, recent_since: own.read_at, state }
    }

    pub(crate) fn record(&mut self, found: PauseReading) {
        if found.is_paused || self.may_send_from(&found) {
            *self = Self::new(found);
            return;
        }
        self.state = PauseState::Replaced;
        self.recent_since = self.recent_since.clamp(found.read_at - COMMIT_DELAY_MAX, found.read_at);
    }

    fn may_send_from(&self, found: &PauseReading) -> bool {
        let is_recent = |time: Timestamp| self.recent_since < time && time <= found.read_at;
        if found.resumed_at.is_some_and(is_recent) {
            return true;
        }
        let is_own = found.installation_id == self.own.installation_id && found.pause_id == self.own.pause_id;
        if self.own.is_paused {
            return is_own && found.resumed_at.is_some();
        }
        // An installation that has just started over is nobody's copy.
        is_own || found.created_at.is_some_and(is_recent)
    }
}

#[cfg(test)]
mod tests {
    use super::PauseState::{Paused, Replaced, Sending};
    use super::*;

    #[test]
    fn a_process_sends_only_from_its_own_data_or_after_a_resume() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let production = PauseReading {
            installation_id: Uuid::nil(),
            pause_id: None,
            is_paused: false,
            resumed_at: None,
            created_at: Some(at(0)),
            read_at: at(0),
        };
        let paused = |id| PauseReading { pause_id: Some(Uuid::from_u128(id)), is_paused: true, ..production };
        let resumed = |data, second| PauseReading { is_paused: false, resumed_at: Some(at(second)), ..data };
        let other = |second| PauseReading { installation_id: Uuid::max(), created_at: Some(at(second)), ..production };
        // The readings are taken at 100 s, 200 s and 300 s.
        for (story, readings, expected) in [
            ("a failover or an own backup", vec![production, production], Sending),
            ("the same in a promoted copy", vec![resumed(paused(1), 50), resumed(paused(1), 50)], Sending),
            ("starting over", vec![production, other(150)], Sending),
            ("another installation", vec![production, other(50)], Replaced),
            ("the own database returns", vec![production, other(50), production], Sending),
            ("a pause", vec![production, paused(1)], Paused),
            ("a resume with a wrong clock", vec![paused(1), resumed(paused(1), 50)], Sending),
            ("a refresh", vec![paused(1), production, production], Replaced),
            ("a refresh of a resumed copy", vec![resumed(paused(1), 50), production], Replaced),
            ("a refresh from a promoted copy", vec![paused(1), resumed(paused(2), 50)], Replaced),
            ("a refresh with a time in the future", vec![paused(1), resumed(production, 900)], Replaced),
            ("the original resumes between refreshes", vec![paused(1), production, resumed(production, 110)], Replaced),
            ("a paused copy is emptied", vec![paused(1), other(150)], Replaced),
            ("its pause is overwritten", vec![paused(1), PauseReading { is_paused: false, ..paused(1) }], Replaced),
            ("a refresh and a pause", vec![paused(1), production, paused(2)], Paused),
            ("a refresh and a slow resume", vec![paused(1), production, resumed(production, 199)], Sending),
            ("a refresh, pause and resume at once", vec![paused(1), resumed(paused(2), 150)], Sending),
        ] {
            let mut readings =
                readings.into_iter().zip(1..).map(|(data, n)| PauseReading { read_at: at(n * 100), ..data });
            let mut memory = PauseMemory::new(readings.next().unwrap());
            readings.for_each(|reading| memory.record(reading));
            assert_eq!(memory.state, expected, "{story}");
        }
    }
}
