//! Decides whether a process may send from the data that its database has now. Pure.
//!
//! The database itself reports whether it is a copy, and `addresses` finds physical clones. A running process also
//! remembers values that travel with the data. A crash and a failover keep them, and a refresh changes them.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::addresses::AddressStatus;

/// How long after its recorded time a resume may become visible.
const COMMIT_DELAY_MAX: SignedDuration = SignedDuration::from_secs(60);

/// Whether a process may send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseState {
    /// It may.
    Sending,
    /// Its database is paused.
    Paused,
    /// Its database is a copy that is neither paused nor resumed. If the process was sending, it is a copy of the database
    /// that it sent from, so that its receivers are now waiting.
    Copy,
    /// Its database is at a new address, so it is either a physical clone or the original after a move.
    NewAddress,
    /// It was not paused, and its database now has its installation's data from before a resume or an upgrade of
    /// PostgreSQL. That is production after a restore, or a resumed copy after a refresh.
    Reverted,
    /// Its database now has another installation's data, or data that has overwritten its pause.
    Replaced,
}

/// One reading of `outbox_identity` and `surehook_installation`. All times are the database's.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PauseReading {
    /// Identifies the database that may send this data.
    pub(crate) home_hash: Option<i64>,
    /// That database is not this one.
    pub(crate) is_copy: bool,
    pub(super) address: AddressStatus,
    /// When PostgreSQL started.
    pub(super) server: Timestamp,
    /// `None` if there is only an outbox, which also lacks the fields about pauses.
    pub(crate) installation_id: Option<Uuid>,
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
            Self::Copy => Some(
                "the database is a copy, so this process sends nothing. If it replaces the original, run `surehook restore \
                 --resume`, or `SELECT outbox_accept_copy()` if you use only the library. For staging or a test, run \
                 `surehook restore --paused`, or start no worker",
            ),
            Self::NewAddress => Some(
                "the database is at a new address and may be a clone, so this process sends nothing. If it has moved, run \
                 `surehook restore --resume`, or `SELECT outbox_accept_copy()` if you use only the library. For staging or \
                 a test, run `surehook restore --paused`, or start no worker",
            ),
            Self::Reverted => Some(
                "the database was replaced by a copy of this installation, so this process sends nothing. To send from it, \
                 run `surehook restore --resume`. For staging or a test, run `surehook restore --paused` before any \
                 process restarts",
            ),
            Self::Replaced => Some(
                "the database was replaced by another one, so this process sends nothing. If it is a copy, run `surehook \
                 restore --paused` before any process restarts. To send from it, run `surehook restore --resume`",
            ),
        }
    }
}

impl PauseReading {
    /// The state of a process that starts with this reading.
    pub(crate) fn state(&self) -> PauseState {
        if self.is_paused {
            PauseState::Paused
        } else if self.is_copy {
            PauseState::Copy
        } else if self.address == AddressStatus::New {
            PauseState::NewAddress
        } else {
            PauseState::Sending
        }
    }
}

impl PauseMemory {
    pub(crate) fn new(own: PauseReading) -> Self {
        Self { own, recent_since: own.read_at, state: own.state() }
    }

    /// Returns the new state.
    pub(crate) fn record(&mut self, found: PauseReading) -> PauseState {
        if found.is_paused || (!found.is_copy && self.may_send_from(&found)) {
            *self = Self::new(found);
            return self.state;
        }

        // A refresh of staging brings the home of production, whereas a switch to a copy keeps the process's own.
        // The home alone is not enough, because new clusters assign the same oids.
        let has_own_home = found.home_hash == self.own.home_hash && self.has_own_ids(&found);
        self.state = if self.own.is_paused || found.installation_id != self.own.installation_id {
            PauseState::Replaced
        } else if found.is_copy && has_own_home {
            PauseState::Copy
        } else {
            PauseState::Reverted
        };
        self.recent_since = self.recent_since.clamp(found.read_at - COMMIT_DELAY_MAX, found.read_at);
        self.state
    }

    fn has_own_ids(&self, found: &PauseReading) -> bool {
        found.installation_id == self.own.installation_id && found.pause_id == self.own.pause_id
    }

    fn may_send_from(&self, found: &PauseReading) -> bool {
        let is_recent = |time: Timestamp| self.recent_since < time && time <= found.read_at;
        if found.resumed_at.is_some_and(is_recent) {
            return true;
        }
        // The binary can add its tables to a library's outbox at any time.
        if self.own.installation_id.is_none() {
            return true;
        }
        let is_own = self.has_own_ids(found);
        if self.own.is_paused {
            return is_own && found.resumed_at.is_some();
        }
        // An installation that has just started over is nobody's copy.
        is_own || found.created_at.is_some_and(is_recent)
    }
}

#[cfg(test)]
mod tests {
    use super::PauseState::{Copy, NewAddress, Paused, Replaced, Reverted, Sending};
    use super::*;

    #[test]
    fn a_process_sends_only_from_its_own_data_or_after_a_resume() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let production = PauseReading {
            home_hash: Some(1),
            is_copy: false,
            address: AddressStatus::Recorded,
            server: at(0),
            installation_id: Some(Uuid::nil()),
            pause_id: None,
            is_paused: false,
            resumed_at: None,
            created_at: Some(at(0)),
            read_at: at(0),
        };
        let paused = |id| PauseReading { pause_id: Some(Uuid::from_u128(id)), is_paused: true, ..production };
        let resumed = |data, second| PauseReading { is_paused: false, resumed_at: Some(at(second)), ..data };
        let other =
            |second| PauseReading { installation_id: Some(Uuid::max()), created_at: Some(at(second)), ..production };
        let copy = |data| PauseReading { is_copy: true, ..data };
        let accepted = |data| PauseReading { home_hash: Some(2), ..data };
        let cloned = |data| PauseReading { address: AddressStatus::New, ..data };
        let outbox = PauseReading { installation_id: None, created_at: None, ..production };
        // The readings are taken at 100 s, 200 s and 300 s.
        for (story, readings, expected) in [
            ("a start on a copy", vec![copy(production), copy(production)], Copy),
            ("a start on a paused copy", vec![copy(paused(1))], Paused),
            ("a switch to a copy", vec![production, copy(production)], Copy),
            ("a switch to a copy of a resumed one", vec![production, copy(resumed(production, 150))], Copy),
            ("a switch and a resume", vec![production, copy(production), accepted(resumed(production, 250))], Sending),
            ("a switch back", vec![production, copy(production), production], Sending),
            ("a dump refreshes a paused copy", vec![copy(paused(1)), copy(production)], Replaced),
            ("a dump refreshes a resumed copy", vec![accepted(resumed(production, 50)), copy(production)], Reverted),
            ("a dump from before pg_upgrade", vec![accepted(production), copy(production)], Reverted),
            ("the same and a resume", vec![accepted(production), copy(production), resumed(production, 250)], Sending),
            ("a dump refreshes an installation with the same oids", vec![other(50), copy(production)], Replaced),
            ("a dump refreshes a resumed clone", vec![resumed(paused(1), 50), copy(production)], Reverted),
            ("a start on a clone", vec![cloned(production), cloned(production)], NewAddress),
            ("a start on a paused clone", vec![cloned(paused(1))], Paused),
            ("a move is confirmed", vec![cloned(production), production], Sending),
            ("a clone refreshes a paused clone", vec![cloned(paused(1)), cloned(production)], Replaced),
            ("a library's copy is accepted", vec![copy(outbox), accepted(outbox)], Sending),
            ("the binary joins a library", vec![outbox, production], Sending),
            ("a failover", vec![production, production], Sending),
            ("the same in a promoted copy", vec![resumed(paused(1), 50), resumed(paused(1), 50)], Sending),
            ("starting over", vec![production, other(150)], Sending),
            ("another installation", vec![production, other(50)], Replaced),
            ("the own database returns", vec![production, other(50), production], Sending),
            ("a pause", vec![production, paused(1)], Paused),
            ("a resume with a wrong clock", vec![paused(1), resumed(paused(1), 50)], Sending),
            ("a refresh", vec![paused(1), production, production], Replaced),
            ("a refresh of a resumed copy", vec![resumed(paused(1), 50), production], Reverted),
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
            for reading in readings {
                memory.record(reading);
            }
            assert_eq!(memory.state, expected, "{story}");
        }
    }
}
