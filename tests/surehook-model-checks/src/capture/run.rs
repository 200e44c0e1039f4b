//! The steps of one capture: `Run::round`, the snapshot and `accept_push`. The process can be killed between any two.

use super::disk::{HighWater, LogFile, Offset, Reservation, Value};
use super::pure::{Cursor, Derived, Evidence, Step, derive};
use super::push::run_begins;
use super::{Action, CaptureModel, CommittedEvent, State};

/// The progress of a capturing process, with the data that it has read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Capturer {
    /// Between two runs.
    #[default]
    Idle,
    /// It knows the cursor; crash point `capture.cursors_read`.
    CursorsRead(Cursor),
    /// It has read the log.
    LogRead(Cursor, Option<LogFile>),
    /// It has read the ref after the log.
    RefRead(Cursor, Option<LogFile>, Value),
    /// It found updates that the reflog does not explain.
    Doubtful(Cursor, Vec<Step>),
    /// It has the updates and the high-water mark; crash point `capture.disk_read`.
    Prepared(Cursor, Vec<Step>, Option<HighWater>),
    /// It has committed; crash point `accept_push.committed`.
    Committed(HighWater),
}

/// The result of a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Every update was captured.
    Captured,
    /// It succeeded, but the ref kept changing.
    Unsettled,
    /// It failed.
    Failed,
}

impl CaptureModel {
    pub(super) fn actions_of_capturer(&self, state: &State, index: usize, actions: &mut Vec<Action>) {
        let may_break = state.used.outages < self.bounds.outages;
        match &state.capturers[index] {
            Capturer::Idle => {
                actions.push(Action::ReadRefs(index));
                return;
            }
            Capturer::CursorsRead(_) => actions.push(Action::ReadLog(index)),
            Capturer::LogRead(..) => actions.push(Action::ReadLoose(index)),
            Capturer::RefRead(_, log, _) => {
                actions.push(Action::LogStamp(index));
                if self.world.rereads_run_out && LogFile::stamp(log.as_ref()) != LogFile::stamp(state.disk.log.as_ref())
                {
                    actions.push(Action::GiveUpUnsettled(index));
                }
            }
            Capturer::Doubtful(..) => actions.push(Action::Confirm(index)),
            Capturer::Prepared(..) => {
                actions.push(Action::AcceptPush(index));
                if may_break {
                    actions.extend([Action::AcceptPushResponseLost(index), Action::AcceptPushRolledBack(index)]);
                }
            }
            Capturer::Committed(_) => {
                actions.push(Action::WriteHighWater(index));
                return;
            }
        }
        if may_break {
            actions.push(Action::BreakOff(index));
        }
    }

    pub(super) fn capturer_steps(&self, state: &mut State, action: Action) -> Option<()> {
        let (Action::ReadRefs(index)
        | Action::ReadLog(index)
        | Action::ReadLoose(index)
        | Action::LogStamp(index)
        | Action::GiveUpUnsettled(index)
        | Action::Confirm(index)
        | Action::AcceptPush(index)
        | Action::AcceptPushResponseLost(index)
        | Action::AcceptPushRolledBack(index)
        | Action::WriteHighWater(index)
        | Action::BreakOff(index)) = action
        else {
            return None;
        };
        let capturer = std::mem::take(&mut state.capturers[index]);
        match (action, capturer) {
            (Action::ReadRefs(_), Capturer::Idle) => {
                if index == 0 {
                    run_begins(state);
                }
                state.capturers[index] = Capturer::CursorsRead(state.database.cursor);
            }
            (Action::ReadLog(_), Capturer::CursorsRead(cursor)) => {
                state.capturers[index] = Capturer::LogRead(cursor, state.disk.log.clone());
            }
            (Action::ReadLoose(_), Capturer::LogRead(cursor, log)) => {
                state.capturers[index] = Capturer::RefRead(cursor, log, state.disk.value);
            }
            (Action::LogStamp(_), Capturer::RefRead(cursor, log, value)) => {
                self.log_stamp(state, index, cursor, log.as_ref(), value);
            }
            (Action::GiveUpUnsettled(_), _) => self.end(state, index, Outcome::Unsettled),
            (Action::Confirm(_), Capturer::Doubtful(cursor, steps)) => {
                if steps.last().is_some_and(|step| step.after == state.disk.value) {
                    self.prepared(state, index, cursor, steps);
                } else {
                    state.capturers[index] = Capturer::CursorsRead(state.database.cursor);
                }
            }
            (Action::AcceptPush(_), Capturer::Prepared(cursor, steps, mark)) => {
                state.capturers[index] = match self.accept_push(state, cursor, &steps, mark) {
                    Some(mark) => Capturer::Committed(mark),
                    // Raced: it looks again.
                    None => Capturer::CursorsRead(state.database.cursor),
                };
            }
            (Action::AcceptPushResponseLost(_), Capturer::Prepared(cursor, steps, mark)) => {
                state.used.outages += 1;
                self.accept_push(state, cursor, &steps, mark);
                self.end(state, index, Outcome::Failed);
            }
            (Action::WriteHighWater(_), Capturer::Committed(mark)) => {
                state.disk.write_high_water(mark);
                self.end(state, index, Outcome::Captured);
            }
            (Action::AcceptPushRolledBack(_), Capturer::Prepared(cursor, steps, mark)) => {
                state.used.outages += 1;
                let before = (state.database.clone(), state.committed.clone());
                self.accept_push(state, cursor, &steps, mark);
                (state.database, state.committed) = before;
                self.end(state, index, Outcome::Failed);
            }
            (Action::BreakOff(_), _) => {
                state.used.outages += 1;
                self.end(state, index, Outcome::Failed);
            }
            _ => return None,
        }
        Some(())
    }

    /// A run is over.
    pub(super) fn end(&self, state: &mut State, index: usize, outcome: Outcome) {
        state.capturers[index] = Capturer::Idle;
        if index == 0 {
            self.run_ended(state, outcome);
        }
    }

    /// The ref and its reflog are consistent only if the reflog did not change while the ref was read.
    fn log_stamp(&self, state: &mut State, index: usize, cursor: Cursor, log: Option<&LogFile>, value: Value) {
        let is_same = LogFile::stamp(log) == LogFile::stamp(state.disk.log.as_ref());
        if self.guards.log_is_reread && !is_same {
            state.capturers[index] = Capturer::CursorsRead(cursor);
            return;
        }
        let Derived { steps, moved } = self.derive(cursor, value, log);
        if steps.iter().any(|step| step.evidence == Evidence::Unexplained) {
            state.capturers[index] = Capturer::Doubtful(cursor, steps);
        } else if steps.is_empty() {
            // `store::cursors::move_positions`: only where the cursor has not moved meanwhile.
            if let Some(offset) = moved
                && state.database.cursor.seq == cursor.seq
            {
                state.database.cursor.offset = offset;
            }
            self.end(state, index, Outcome::Captured);
        } else {
            self.prepared(state, index, cursor, steps);
        }
    }

    fn derive(&self, cursor: Cursor, value: Value, log: Option<&LogFile>) -> Derived {
        let lines = log.map(|log| log.lines.as_slice());
        let mut derived = derive(cursor, value, lines);
        if !self.guards.offset_stays
            && let (Some(lines), Some(newest)) = (lines, derived.steps.last_mut())
        {
            let count = u8::try_from(lines.len()).unwrap_or(u8::MAX);
            newest.offset = Offset { lines: count, line: lines.last().copied(), birth: lines.first().copied() };
        }
        derived
    }

    fn prepared(&self, state: &mut State, index: usize, cursor: Cursor, steps: Vec<Step>) {
        state.capturers[index] = Capturer::Prepared(cursor, steps, state.disk.mark);
    }

    /// The capture transaction. Returns `None` if another capture won the race.
    fn accept_push(
        &self,
        state: &mut State,
        read: Cursor,
        steps: &[Step],
        mark: Option<HighWater>,
    ) -> Option<HighWater> {
        let (first, last) = (steps.first()?, steps.last()?);
        let here = state.database.cursor;
        if self.guards.cursor_check && (here.seq != read.seq || here.value != first.before) {
            return None;
        }
        let last_sequence = u8::try_from(state.database.events.len()).unwrap_or(u8::MAX);
        let is_behind = mark.is_some_and(|mark| mark.epoch != state.database.epoch || mark.sequence > last_sequence);
        let committed = HighWater { sequence: last_sequence, epoch: state.database.epoch };
        let events: Vec<_> = steps.iter().map(|step| (step.before, step.after)).collect();
        let is_taken = state.disk.reservation.as_ref().is_some_and(|reserved| !reserved.allows(committed, &events));
        // `Run::accept` gives up a reservation only after reading the refs again under the row lock.
        if is_taken && self.derive(here, state.disk.value, state.disk.log.as_ref()).steps != steps {
            return None;
        }
        if (is_behind || is_taken) && self.guards.high_water {
            state.used.epochs += 1;
            state.database.epoch = state.used.epochs;
        }
        if self.guards.numbers_are_reserved {
            let after = HighWater { epoch: state.database.epoch, ..committed };
            state.disk.reservation = Some(Reservation { after, events });
        }
        for step in steps {
            state.database.events.push((step.before, step.after));
            // Git keeps no log of what it deletes.
            state.guessed |= step.after != 0 && step.evidence != Evidence::Exact;
            if self.bounds.restores > 0 {
                let sequence = u8::try_from(state.database.events.len()).unwrap_or(u8::MAX);
                let number = (state.database.epoch, sequence);
                state.committed.insert(CommittedEvent { number, step: (step.before, step.after) });
            }
        }
        let committed = u8::try_from(steps.len()).unwrap_or(u8::MAX);
        state.database.cursor = Cursor { value: last.after, offset: last.offset, seq: read.seq + committed };
        Some(HighWater { sequence: last_sequence + committed, epoch: state.database.epoch })
    }
}
