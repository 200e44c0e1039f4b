//! Two servers of one storage, on a shared directory or on copies, with one ref that only moves forward.
//!
//! A standby may take the lease at any time, and a server may pause between any two steps, so no property relies on
//! clocks. A ref's value is the set of pushes in its history.

use std::collections::BTreeSet;

use stateright::{Model, Property};

/// No server commits a capture once a later one has become active.
pub const FENCED: &str = "a deposed server records nothing";
/// No event drops a recorded push from the ref's history.
pub const NO_FORCE_PUSH: &str = "no force push is invented";
/// A stale copy is held.
pub const HELD: &str = "a stale copy is held";
/// The server that took over records a push.
pub const RESUMED: &str = "the second server records a push";

const PUSHES_MAX: u8 = 3;
const EPOCHS_MAX: u8 = 4;

/// The model, with its safeguards.
#[derive(Clone, Copy, Debug)]
pub struct Lease {
    /// Both servers use one directory.
    pub is_shared: bool,
    /// The capture's transaction checks the epoch.
    pub checks_epoch: bool,
    /// A new holder aborts the transactions that have passed that check.
    pub aborts_captures: bool,
    /// A directory whose marks are behind the database is held.
    pub checks_marks: bool,
    /// A reservation counts as a mark only if its event was committed.
    pub checks_reservation: bool,
}

/// The database and both servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    epoch: u8,
    /// The last event.
    recorded: Event,
    disks: [Disk; 2],
    servers: [Server; 2],
    pushes: u8,
    /// The properties that a step has decided.
    outcomes: BTreeSet<&'static str>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Event {
    sequence: u8,
    value: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Disk {
    value: u8,
    mark: u8,
    reserved: Event,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    role: Role,
    capture: Capture,
}

/// A server's view of the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Role {
    #[default]
    Standby,
    Acquired(u8),
    Active(u8),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Capture {
    #[default]
    Idle,
    Read {
        cursor: Event,
        value: u8,
    },
    /// It holds the repository's row and has passed the fence.
    Locked(Event),
    Reserved(Event),
    Committed(Event),
}

/// A step of the server with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// It takes the lease.
    Acquire(usize),
    /// It aborts earlier transactions and becomes active.
    AbortCaptures(usize),
    /// It notices that it has lost the lease.
    Renew(usize),
    /// A push moves the ref in its directory.
    Push(usize),
    /// It reads the cursor and the ref.
    Read(usize),
    /// It locks the repository's row and checks the epoch.
    Lock(usize),
    /// It checks the marks, and writes the reservation.
    RuleOutStaleCopy(usize),
    /// It commits the event.
    Accept(usize),
    /// It writes the mark.
    WriteHighWater(usize),
    /// It is killed, and restarts.
    Kill(usize),
    /// Its directory is replaced with a copy of the other one.
    Copy(usize),
}

impl Lease {
    /// Servers on copies, with every safeguard.
    pub const GUARDED: Self = Self {
        is_shared: false,
        checks_epoch: true,
        aborts_captures: true,
        checks_marks: true,
        checks_reservation: true,
    };

    fn disk<'a>(&self, state: &'a mut State, server: usize) -> &'a mut Disk {
        &mut state.disks[if self.is_shared { 0 } else { server }]
    }

    fn is_behind(&self, disk: Disk, recorded: Event) -> bool {
        let is_reserved = disk.reserved.sequence > recorded.sequence
            || disk.reserved.sequence == recorded.sequence && (disk.reserved == recorded || !self.checks_reservation);
        self.checks_marks && disk.mark < recorded.sequence && !is_reserved
    }

    /// The next phase of a server's capture, or `None` if the step is not possible.
    fn capture(&self, state: &mut State, server: usize, step: Step) -> Option<Capture> {
        let (own, other, recorded) = (state.servers[server], state.servers[1 - server], state.recorded);
        let disk = *self.disk(state, server);
        Some(match (step, own.capture) {
            (Step::Read(_), Capture::Idle) if matches!(own.role, Role::Active(_)) && disk.value != recorded.value => {
                Capture::Read { cursor: recorded, value: disk.value }
            }
            (Step::Lock(_), Capture::Read { cursor, value }) if !other.capture.is_in_transaction() => {
                let is_fenced = self.checks_epoch && own.role != Role::Active(state.epoch);
                let event = Event { sequence: recorded.sequence + 1, value };
                if is_fenced || cursor != recorded { Capture::Idle } else { Capture::Locked(event) }
            }
            (Step::RuleOutStaleCopy(_), Capture::Locked(event)) => {
                if !event.follows(recorded) && self.is_behind(disk, recorded) {
                    state.outcomes.insert(HELD);
                    return Some(Capture::Idle);
                }
                self.disk(state, server).reserved = event;
                Capture::Reserved(event)
            }
            (Step::Accept(_), Capture::Reserved(event)) => {
                let outcomes = [
                    (FENCED, other.role == Role::Active(state.epoch)),
                    (NO_FORCE_PUSH, !event.follows(recorded)),
                    (RESUMED, state.epoch > 1 && recorded.sequence > 0 && server == 1),
                ];
                state.outcomes.extend(outcomes.into_iter().filter(|(_, applies)| *applies).map(|(name, _)| name));
                state.recorded = event;
                Capture::Committed(event)
            }
            (Step::WriteHighWater(_), Capture::Committed(event)) => {
                self.disk(state, server).mark = disk.mark.max(event.sequence);
                Capture::Idle
            }
            _ => return None,
        })
    }
}

impl Event {
    fn follows(self, earlier: Self) -> bool {
        self.value & earlier.value == earlier.value
    }
}

impl Capture {
    fn is_in_transaction(self) -> bool {
        matches!(self, Self::Locked(_) | Self::Reserved(_))
    }
}

impl Model for Lease {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Step>) {
        // Without a safeguard, two servers could undo each other forever.
        if state.outcomes.contains(NO_FORCE_PUSH) {
            return;
        }
        let steps: [fn(usize) -> Step; 11] = [
            Step::Acquire,
            Step::AbortCaptures,
            Step::Renew,
            Step::Push,
            Step::Read,
            Step::Lock,
            Step::RuleOutStaleCopy,
            Step::Accept,
            Step::WriteHighWater,
            Step::Kill,
            Step::Copy,
        ];
        actions.extend(steps.into_iter().flat_map(|step| [step(0), step(1)]));
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Acquire(at) if last.servers[at].role == Role::Standby && last.epoch < EPOCHS_MAX => {
                state.epoch += 1;
                state.servers[at].role = Role::Acquired(state.epoch);
            }
            Step::AbortCaptures(at) => {
                let Role::Acquired(epoch) = last.servers[at].role else { return None };
                state.servers[at].role = Role::Active(epoch);
                for server in &mut state.servers {
                    if self.aborts_captures && server.capture.is_in_transaction() {
                        server.capture = Capture::Idle;
                    }
                }
            }
            Step::Renew(at) if matches!(last.servers[at].role, Role::Active(epoch) if epoch != last.epoch) => {
                state.servers[at].role = Role::Standby;
            }
            Step::Push(at) if matches!(last.servers[at].role, Role::Active(_)) && last.pushes < PUSHES_MAX => {
                self.disk(&mut state, at).value |= 1 << last.pushes;
                state.pushes += 1;
            }
            Step::Kill(at) => state.servers[at] = Server::default(),
            Step::Copy(at) if !self.is_shared && last.servers[at] == Server::default() => {
                state.disks[at] = last.disks[1 - at];
            }
            Step::Read(at)
            | Step::Lock(at)
            | Step::RuleOutStaleCopy(at)
            | Step::Accept(at)
            | Step::WriteHighWater(at) => {
                let capture = self.capture(&mut state, at, step)?;
                state.servers[at].capture = capture;
            }
            _ => return None,
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(FENCED, |_, state: &State| !state.outcomes.contains(FENCED)),
            Property::always(NO_FORCE_PUSH, |_, state: &State| !state.outcomes.contains(NO_FORCE_PUSH)),
            Property::sometimes(HELD, |_, state: &State| state.outcomes.contains(HELD)),
            Property::sometimes(RESUMED, |_, state: &State| state.outcomes.contains(RESUMED)),
        ]
    }
}
