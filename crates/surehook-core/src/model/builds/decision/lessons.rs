//! What a decision teaches about the updates that a CI server does not build.

use jiff::Timestamp;

use crate::model::builds::facts::keys::{MissedUpdate, UpdateKeys};
use crate::model::builds::usual::excuses::Excuses;

/// Learn it before the build's next state is stored. A crash then repeats it, which changes nothing.
#[derive(Clone, Debug)]
pub enum Lesson {
    /// The update's own build has started in time and without help.
    Built,
    /// A rescue or a person may have started its build, which can happen in the middle of an outage.
    BuiltLate,
    /// A poll has combined its push with an earlier one that was built, and has these keys.
    BuiltEarlier(UpdateKeys),
    /// Its build becomes missing without having started.
    Missed(MissedUpdate),
    /// The same, but it shows no filter: another CI server may have built it, or it must start a workflow. Only an
    /// operator can excuse it, with `--remember`.
    MissedUnexplained(MissedUpdate),
    /// A workflow's own commit has started no workflow, which says the same about its others. These keys stand for all.
    MissedInAnyArea(UpdateKeys),
}

impl Lesson {
    /// `keys` are those in the lesson, or else those of the update.
    pub fn teach(&self, excuses: &mut Excuses, keys: &UpdateKeys, pushed_at: Timestamp) {
        match self {
            Self::Built | Self::BuiltEarlier(_) => excuses.record_build(keys, pushed_at),
            Self::BuiltLate => excuses.clear(keys),
            Self::Missed(_) | Self::MissedInAnyArea(_) => excuses.record_miss(keys, pushed_at),
            Self::MissedUnexplained(_) => {}
        }
    }

    pub fn keys(&self) -> Option<&UpdateKeys> {
        match self {
            Self::BuiltEarlier(keys) | Self::MissedInAnyArea(keys) => Some(keys),
            _ => self.missed().map(|missed| &missed.keys),
        }
    }

    /// What `--remember` needs.
    pub fn missed(&self) -> Option<&MissedUpdate> {
        match self {
            Self::Built | Self::BuiltLate | Self::BuiltEarlier(_) | Self::MissedInAnyArea(_) => None,
            Self::Missed(missed) | Self::MissedUnexplained(missed) => Some(missed),
        }
    }
}
