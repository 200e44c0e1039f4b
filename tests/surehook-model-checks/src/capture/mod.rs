//! A model of capture for one ref. Git and the capturing processes can be killed at any step. The database can fail,
//! lose the response to a commit, or be restored.
//!
//! Steps of different processes interleave freely. [`run`] has the steps of a capture, [`push`] those of a push, and
//! [`properties`] the properties.

pub mod disk;
pub mod properties;
pub mod pure;
pub mod push;
pub mod run;
pub mod settings;

use std::collections::BTreeSet;

use stateright::{Model, Property};

use self::disk::{Disk, Value};
use self::pure::Cursor;
use self::push::Push;
use self::run::Capturer;
pub use self::settings::{Bounds, Guards, World};

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct CaptureModel {
    /// The limits of the search.
    pub bounds: Bounds,
    /// The enabled safeguards.
    pub guards: Guards,
    /// The behavior of the environment.
    pub world: World,
}

impl CaptureModel {
    /// Creates a model with all safeguards and the default environment.
    pub fn new(bounds: Bounds) -> Self {
        Self { bounds, guards: Guards::ALL, world: World::default() }
    }
}

/// This ref's rows in `repository_refs`, `repositories` and `outbox_events`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Database {
    /// The capture cursor.
    pub cursor: Cursor,
    /// The values before and after of each event, in order.
    pub events: Vec<(Value, Value)>,
    /// `sequence_epoch`.
    pub epoch: u8,
    /// `pushes` still has the note of a deletion whose server did not capture it.
    pub deletion_is_noted: bool,
}

/// A numbered event that a receiver may have seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CommittedEvent {
    /// Epoch and number.
    pub number: (u8, u8),
    /// Before and after.
    pub step: (Value, Value),
}

/// The state of the whole system.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The repository's files.
    pub disk: Disk,
    /// The database.
    pub database: Database,
    /// A backup of the database.
    pub copy: Option<Database>,
    /// The capturing processes.
    pub capturers: Vec<Capturer>,
    /// Running pushes.
    pub pushes: Vec<Push>,
    /// The server has completed a capture since it started.
    pub is_caught_up: bool,
    /// The ref's actual updates.
    pub history: Vec<(Value, Value)>,
    /// Every event ever committed, including those lost in a restore. Tracked only if restores are enabled.
    pub committed: BTreeSet<CommittedEvent>,
    /// An update was captured without its reflog entry.
    pub guessed: bool,
    /// A push reported success before its event was committed.
    pub verdict_came_early: bool,
    /// The server was killed between a ref update and its capture.
    pub killed_before_capture: bool,
    /// Consumption of the bounds.
    pub used: Used,
}

/// Counters for the limits in [`Bounds`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Used {
    pub(crate) pushes: u8,
    pub(crate) epochs: u8,
    pub(crate) kills_of_server: u8,
    pub(crate) kills_of_git: u8,
    pub(crate) outages: u8,
    pub(crate) restores: u8,
    pub(crate) trims: u8,
}

/// One step. The index selects a capturing process or a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A client pushes this value, or deletes the ref (0).
    ClientPushes(Value),
    /// `RefLock::acquire`: exclusive for a deletion, otherwise shared.
    TakeRef(usize),
    /// git locks the ref, and rejects the push if the old value differs.
    GitLocks(usize),
    /// git appends to the reflog, or removes it for a deletion.
    GitWritesLog(usize),
    /// git moves or removes the ref, and the lock is gone.
    GitMovesRef(usize),
    /// SIGKILL for a git. A lock that it held is removed (`git::stale::clean`).
    KillGit(usize),
    /// `CaptureQueue::take` begins a run, which reads the cursor (`store::cursors::read_refs`).
    ReadRefs(usize),
    /// `snapshot::read_log`.
    ReadLog(usize),
    /// `refs::read_loose`: reads the ref after its log.
    ReadLoose(usize),
    /// `snapshot::log_stamp`: if the reflog is unchanged, `transitions::derive` computes the updates.
    LogStamp(usize),
    /// `snapshot::settle` gives up because the reflog keeps changing.
    GiveUpUnsettled(usize),
    /// `snapshot::confirm`: a second read where no log explains the step.
    Confirm(usize),
    /// `capture::accept::accept_push`, and its commit.
    AcceptPush(usize),
    /// The same, but the response to the commit is lost.
    AcceptPushResponseLost(usize),
    /// The same, but the transaction rolls back after the reservation is written.
    AcceptPushRolledBack(usize),
    /// `directory::write_high_water`, the last step of a run.
    WriteHighWater(usize),
    /// A database failure aborts the capture.
    BreakOff(usize),
    /// The server is killed.
    KillServer {
        /// Its git processes are killed too.
        with_gits: bool,
    },
    /// The database is backed up.
    CopyDatabase,
    /// The backup is restored.
    RestoreDatabase,
    /// `trim::trim` removes captured reflog entries.
    Trim,
}

impl Model for CaptureModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State { capturers: vec![Capturer::Idle; self.bounds.capturers], ..State::default() }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        self.actions_of_pushes(state, actions);
        for capturer in 0..state.capturers.len() {
            self.actions_of_capturer(state, capturer, actions);
        }
        let (bounds, used) = (&self.bounds, &state.used);
        if used.kills_of_server < bounds.kills_of_server {
            actions.extend([false, true].map(|with_gits| Action::KillServer { with_gits }));
        }
        if used.restores < bounds.restores {
            actions.push(if state.copy.is_some() { Action::RestoreDatabase } else { Action::CopyDatabase });
        }
        if used.trims < bounds.trims && state.disk.lock.is_none() {
            actions.push(Action::Trim);
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::ClientPushes(value) => self.client_pushes(&mut state, value),
            Action::TakeRef(push) => self.take_ref(&mut state, push),
            Action::GitLocks(push) => self.git_locks(&mut state, push),
            Action::GitWritesLog(push) => self.git_writes_log(&mut state, push),
            Action::GitMovesRef(push) => self.git_moves_ref(&mut state, push),
            Action::KillGit(push) => {
                state.used.kills_of_git += 1;
                push::kill_git(&mut state, push);
            }
            Action::KillServer { with_gits } => {
                state.used.kills_of_server += 1;
                push::kill_server(&mut state, with_gits);
            }
            Action::CopyDatabase => state.copy = Some(state.database.clone()),
            Action::RestoreDatabase => {
                state.used.restores += 1;
                // A run that is under way holds no session while it looks at the disk: it goes on and does not notice.
                state.database = state.copy.take()?;
            }
            Action::Trim => {
                state.used.trims += 1;
                let cursor = state.database.cursor;
                let log = state.disk.log.as_mut()?;
                let committed = pure::lines_to_trim(cursor, &log.lines);
                let count = if self.guards.trim_only_captured { committed } else { log.lines.len() - 1 };
                log.lines.drain(..count);
                // The new log is another file.
                state.disk.inodes += 1;
                log.inode = state.disk.inodes;
                if count == 0 {
                    return None;
                }
            }
            other => self.capturer_steps(&mut state, other)?,
        }
        // What changes nothing is no step.
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(properties::INVENTED, properties::nothing_is_invented),
            Property::always(properties::LOST, properties::nothing_is_lost),
            Property::always(properties::GUESSED, |model: &Self, state: &State| {
                model.bounds.restores > 0 || !state.guessed
            }),
            Property::always(properties::NUMBERS, properties::numbers_are_given_once),
            Property::always(properties::ONE_EPOCH, |_, state: &State| {
                state.used.restores > 0 || state.used.epochs == 0
            }),
            Property::always(properties::VERDICT, |_, state: &State| !state.verdict_came_early),
            Property::sometimes(properties::CAPTURED_AFTER_KILL, |model: &Self, state: &State| {
                state.killed_before_capture && state.pushes.is_empty() && properties::is_all_captured(model, state)
            }),
            Property::sometimes(properties::CAPTURED_AGAIN, properties::is_captured_again),
            Property::sometimes(properties::ALL_CAPTURED, |model: &Self, state: &State| {
                state.used.pushes == model.bounds.pushes
                    && state.history.len() == usize::from(model.bounds.pushes)
                    && properties::is_all_captured(model, state)
            }),
        ]
    }
}
