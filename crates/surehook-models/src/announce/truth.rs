//! The properties of the capture model.

use super::run::Announcer;
use super::{Action, Announce, State, Told};
use crate::announce::push::{Phase, Turn, may_take_ref};
use stateright::Model;

/// Events match the ref's actual updates.
pub const INVENTED: &str = "no update is invented, repeated or reordered";
/// Every update is captured.
pub const LOST: &str = "nothing is lost";
/// Every update is captured from its reflog entry, except for deletions and after a restore.
pub const GUESSED: &str = "no update is captured without its reflog entry";
/// Epoch and number name one event.
pub const NUMBERS: &str = "sequence numbers are unique and gap-free within an epoch";
/// Crashes and rollbacks keep the numbering.
pub const ONE_EPOCH: &str = "only a restore starts a new epoch";
/// Reached: an update was captured although the server was killed right after it.
pub const MADE_GOOD: &str = "an update is captured after a kill";
/// Reached: a restore caused an update to be captured again.
pub const TOLD_AGAIN: &str = "a restore captures an update again, in a new epoch";
/// A push that reports success has its event.
pub const VERDICT: &str = "no push succeeds before its event commits";
/// Reached: every push succeeded and was captured.
pub const ALL_TOLD: &str = "all pushes succeed and are captured";

/// Steps that a recovery may take; far more than it needs.
const RECOVERY_STEPS_MAX: usize = 200;

/// Whether the events are a prefix of the history. After a restore, updates can be repeated or combined, so each event
/// only needs two real values in the right order.
pub fn nothing_is_invented(model: &Announce, state: &State) -> bool {
    let (events, history) = (&state.database.events, &state.history);
    if model.bounds.restores == 0 {
        return history.starts_with(events);
    }
    events.iter().all(|(before, after)| {
        let begins = history.iter().position(|step| step.0 == *before);
        begins.is_some_and(|begins| history[begins..].iter().any(|step| step.1 == *after))
    })
}

/// Whether every update has been captured.
pub fn is_all_told(model: &Announce, state: &State) -> bool {
    if model.bounds.restores == 0 {
        return state.database.events == state.history;
    }
    state.database.cursor.value == state.disk.value
        && state.history.iter().all(|step| state.told.iter().any(|told| told.step == *step))
}

/// Whether every update is eventually captured, given no further faults or pushes.
///
/// One schedule is enough, because the states of all other schedules are checked too, and no fault-free schedule can
/// loop. Pushes always progress and end. The disk is then constant, so a new capture either records the rest or loses
/// the race to one that did. The only fairness assumption is that a capture starts, which the scan ensures.
pub fn nothing_is_lost(model: &Announce, state: &State) -> bool {
    let mut state = state.clone();
    let mut idle_runs = 0;
    for _ in 0..RECOVERY_STEPS_MAX {
        let action = match fair_step(&state) {
            Some(action) => action,
            None if is_all_told(model, &state) => return true,
            None if idle_runs == 3 => return false,
            None => {
                idle_runs += 1;
                Action::ReadRefs(0)
            }
        };
        match model.next_state(&state, action) {
            Some(next) => state = next,
            None => return false,
        }
    }
    false
}

/// The next step of a running push or capture.
fn fair_step(state: &State) -> Option<Action> {
    for (index, announcer) in state.announcers.iter().enumerate() {
        match announcer {
            Announcer::Idle => {}
            Announcer::CursorsRead(_) => return Some(Action::ReadLog(index)),
            Announcer::LogRead(..) => return Some(Action::ReadLoose(index)),
            Announcer::RefRead(..) => return Some(Action::LogStamp(index)),
            Announcer::Doubtful(..) => return Some(Action::Confirm(index)),
            Announcer::Prepared(..) => return Some(Action::AcceptPush(index)),
            Announcer::Committed(_) => return Some(Action::WriteHighWater(index)),
        }
    }
    for (index, push) in state.pushes.iter().enumerate() {
        match push.phase {
            Phase::BeforeRef if may_take_ref(state, push.new) => return Some(Action::TakeRef(index)),
            Phase::Given if state.disk.lock.is_none() => return Some(Action::GitLocks(index)),
            Phase::Locked => return Some(Action::GitWritesLog(index)),
            Phase::Logged => return Some(Action::GitMovesRef(index)),
            _ => {}
        }
    }
    let waits = |phase: Phase| {
        matches!(
            phase,
            Phase::BeforeGit(Turn::Asked) | Phase::BeforeDeletion(Turn::Asked) | Phase::Moved(Turn::Asked, _)
        )
    };
    state.pushes.iter().any(|push| waits(push.phase)).then_some(Action::ReadRefs(0))
}

/// Whether each sequence number identifies one event, and each epoch has no gaps.
pub fn numbers_are_given_once(_: &Announce, state: &State) -> bool {
    let told: Vec<_> = state.told.iter().map(|told| told.number).collect();
    told.windows(2).all(|pair| pair[0].0 != pair[1].0 || pair[0].1 + 1 == pair[1].1)
}

/// Whether everything is captured, and some update appeared in two epochs.
pub fn is_told_again(model: &Announce, state: &State) -> bool {
    let in_two_epochs = |one: &Told| state.told.iter().any(|two| one.step == two.step && one.number.0 != two.number.0);
    state.told.iter().any(in_two_epochs) && is_all_told(model, state)
}
