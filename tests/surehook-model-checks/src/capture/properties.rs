//! The properties of the capture model.

use super::run::Capturer;
use super::{Action, CaptureModel, CommittedEvent, State};
use crate::capture::push::{Phase, Turn, may_take_ref};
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
pub const CAPTURED_AFTER_KILL: &str = "an update is captured after a kill";
/// Reached: a restore caused an update to be captured again.
pub const CAPTURED_AGAIN: &str = "a restore captures an update again, in a new epoch";
/// A push that reports success has its event.
pub const VERDICT: &str = "no push succeeds before its event commits";
/// Reached: every push succeeded and was captured.
pub const ALL_CAPTURED: &str = "all pushes succeed and are captured";

/// Steps that a recovery may take; far more than it needs.
const RECOVERY_STEPS_MAX: usize = 200;

/// Whether the events are a prefix of the history. After a restore, updates can be repeated or combined, so each event
/// only needs two real values in the right order.
pub fn nothing_is_invented(model: &CaptureModel, state: &State) -> bool {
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
pub fn is_all_captured(model: &CaptureModel, state: &State) -> bool {
    if model.bounds.restores == 0 {
        return state.database.events == state.history;
    }
    state.database.cursor.value == state.disk.value
        && state.history.iter().all(|step| state.committed.iter().any(|committed| committed.step == *step))
}

/// Whether every update is eventually captured, given no further faults or pushes.
///
/// One schedule is enough, because the states of all other schedules are checked too, and no fault-free schedule can
/// loop. Pushes always progress and end. The disk is then constant, so a new capture either records the rest or loses
/// the race to one that did. The only fairness assumption is that a capture starts, which the scan ensures.
pub fn nothing_is_lost(model: &CaptureModel, state: &State) -> bool {
    let mut state = state.clone();
    let mut idle_runs = 0;
    for _ in 0..RECOVERY_STEPS_MAX {
        let action = match fair_step(&state) {
            Some(action) => action,
            None if is_all_captured(model, &state) => return true,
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
    for (index, capturer) in state.capturers.iter().enumerate() {
        match capturer {
            Capturer::Idle => {}
            Capturer::CursorsRead(_) => return Some(Action::ReadLog(index)),
            Capturer::LogRead(..) => return Some(Action::ReadLoose(index)),
            Capturer::RefRead(..) => return Some(Action::LogStamp(index)),
            Capturer::Doubtful(..) => return Some(Action::Confirm(index)),
            Capturer::Prepared(..) => return Some(Action::AcceptPush(index)),
            Capturer::Committed(_) => return Some(Action::WriteHighWater(index)),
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
pub fn numbers_are_given_once(_: &CaptureModel, state: &State) -> bool {
    let committed: Vec<_> = state.committed.iter().map(|committed| committed.number).collect();
    committed.windows(2).all(|pair| pair[0].0 != pair[1].0 || pair[0].1 + 1 == pair[1].1)
}

/// Whether everything is captured, and some update appeared in two epochs.
pub fn is_captured_again(model: &CaptureModel, state: &State) -> bool {
    let in_two_epochs =
        |one: &CommittedEvent| state.committed.iter().any(|two| one.step == two.step && one.number.0 != two.number.0);
    state.committed.iter().any(in_two_epochs) && is_all_captured(model, state)
}
