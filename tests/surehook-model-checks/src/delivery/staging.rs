//! The first stage of delivery: producers publish on one ordering key, and two workers fan the events out into a lane.
//!
//! Worker 0 leads: it uses the wake-up lock and the floor, and never polls while it sleeps. Worker 1 stands for a standby or
//! for the retry of a deferred key. A committed batch is the parent model's `Enqueue` or `FanOut`. Lane locks are
//! left out; a timeout on one is an `Abort`.

use stateright::{Model, Property};

/// An event that committed before another was published precedes it in the lane.
pub const ORDER: &str = "commit before publish means order";
/// The lane has only committed events, each once.
pub const ONCE: &str = "only committed events, once";
/// No event that is staged, or may still commit, is below the floor.
pub const NOT_SKIPPED: &str = "a late commit is not skipped";
/// The leader sleeps only if nothing is staged or a notification is on its way.
pub const WOKEN: &str = "no wake-up is lost";
/// Reached: all events are in the lane, and one came after an event with a higher id.
pub const LATE_COMMIT: &str = "a late commit is fanned out";

const EVENTS: usize = 3;
const BATCH_MAX: usize = 2;

/// The model. Each field is a protection, without which a property must fail.
#[derive(Clone, Copy, Debug)]
pub struct Staging {
    /// A producer that does not notify holds the wake-up lock until it ends.
    pub shared_lock: bool,
    /// The leader scans once more after taking the wake-up lock.
    pub rescan: bool,
    /// DELETE waits for rows of a concurrent batch instead of skipping them.
    pub waits: bool,
    /// A batch fans out the rows that it deleted, not those that it selected.
    pub deleted_only: bool,
    /// The floor advances only after the transactions that may hold a lower id have ended.
    pub writers: bool,
}

impl Staging {
    /// All safeguards, as in the product.
    pub const GUARDED: Self = Self { shared_lock: true, rescan: true, waits: true, deleted_only: true, writers: true };
}

/// One step. The number is a `staged_id` or a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// `outbox_publish` inserts its row.
    Publish,
    /// It tries to share the wake-up lock.
    TryShare(usize),
    /// The producer commits.
    Commit(usize),
    /// The producer rolls back.
    Rollback(usize),
    /// `staged::fan_out` selects a batch.
    FanOut(usize),
    /// It deletes the rows.
    Delete(usize),
    /// It appends to the lane and commits.
    Append(usize),
    /// The worker is killed or disconnected, and starts again.
    Abort(usize),
    /// `Connection::try_listen`.
    TryListen,
    /// `Connection::stop_listening`.
    StopListening,
    /// `Connection::wait` ends with a notification.
    Wait,
    /// `Floor::advance`.
    Advance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Producer {
    Inserted,
    Silent,
    Notifying,
    Committed,
    RolledBack,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum Worker {
    #[default]
    Awake,
    Selected(Vec<usize>),
    Deleted(Vec<usize>),
    Asleep,
}

/// The database, the producers and the workers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// By `staged_id`.
    producers: Vec<Producer>,
    /// By `staged_id`: the events that had committed when it was published.
    earlier: Vec<Vec<usize>>,
    lane: Vec<usize>,
    workers: [Worker; 2],
    is_listening: bool,
    is_notified: bool,
    /// The leader's batch was not full.
    saw_all: bool,
    floor: usize,
    candidate: usize,
}

impl State {
    fn committed(&self) -> impl Iterator<Item = usize> {
        (0..self.producers.len()).filter(|id| self.producers[*id] == Producer::Committed)
    }

    fn staged(&self) -> impl Iterator<Item = usize> {
        self.committed().filter(|id| !self.lane.contains(id))
    }

    fn is_open(&self, id: usize) -> bool {
        !matches!(self.producers[id], Producer::Committed | Producer::RolledBack)
    }

    fn select(&mut self, worker: usize) {
        let floor = if worker == 0 { self.floor } else { 0 };
        let rows: Vec<usize> = self.staged().filter(|id| *id >= floor).take(BATCH_MAX).collect();
        self.saw_all |= worker == 0 && rows.len() < BATCH_MAX;
        self.workers[worker] = Worker::Selected(rows);
    }

    /// `None` while it waits for the other batch.
    fn delete(&mut self, worker: usize, model: Staging) -> Option<()> {
        let Worker::Selected(mut rows) = self.workers[worker].clone() else { return None };
        let is_locked = |id: &usize| matches!(&self.workers[1 - worker], Worker::Deleted(taken) if taken.contains(id));
        if model.waits && rows.iter().any(is_locked) {
            return None;
        }
        rows.retain(|id| !(is_locked(id) || (model.deleted_only && self.lane.contains(id))));
        self.workers[worker] = Worker::Deleted(rows);
        Some(())
    }

    fn append(&mut self, worker: usize) {
        if let Worker::Deleted(rows) = std::mem::take(&mut self.workers[worker]) {
            self.lane.extend(rows);
        }
        if worker == 0 && std::mem::take(&mut self.saw_all) && self.is_listening {
            self.workers[0] = Worker::Asleep;
        }
    }
}

impl Model for Staging {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        steps.extend((state.producers.len() < EVENTS).then_some(Step::Publish));
        for (id, producer) in state.producers.iter().enumerate() {
            match producer {
                Producer::Inserted => steps.push(Step::TryShare(id)),
                Producer::Silent | Producer::Notifying => steps.extend([Step::Commit(id), Step::Rollback(id)]),
                Producer::Committed | Producer::RolledBack => {}
            }
        }
        for (index, worker) in state.workers.iter().enumerate() {
            steps.push(Step::Abort(index));
            match worker {
                Worker::Awake => steps.push(Step::FanOut(index)),
                Worker::Selected(_) => steps.push(Step::Delete(index)),
                Worker::Deleted(_) => steps.push(Step::Append(index)),
                Worker::Asleep => steps.extend(state.is_notified.then_some(Step::Wait)),
            }
        }
        if state.workers[0] == Worker::Awake {
            steps.extend([Step::Advance, if state.is_listening { Step::StopListening } else { Step::TryListen }]);
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Publish => {
                state.earlier.push(last.committed().collect());
                state.producers.push(Producer::Inserted);
            }
            Step::TryShare(id) if last.is_listening => state.producers[id] = Producer::Notifying,
            Step::TryShare(id) => state.producers[id] = Producer::Silent,
            Step::Commit(id) => {
                state.is_notified |= last.producers[id] == Producer::Notifying;
                state.producers[id] = Producer::Committed;
            }
            Step::Rollback(id) => state.producers[id] = Producer::RolledBack,
            Step::FanOut(worker) => state.select(worker),
            Step::Delete(worker) => state.delete(worker, *self)?,
            Step::Append(worker) => state.append(worker),
            Step::Abort(0) => {
                let workers = [Worker::Awake, last.workers[1].clone()];
                let State { producers, earlier, lane, .. } = state;
                state = State { producers, earlier, lane, workers, ..State::default() };
            }
            Step::Abort(worker) => state.workers[worker] = Worker::Awake,
            Step::TryListen if self.shared_lock && last.producers.contains(&Producer::Silent) => return None,
            Step::TryListen => {
                state.is_listening = true;
                state.workers[0] = if self.rescan { Worker::Awake } else { Worker::Asleep };
            }
            Step::StopListening => state.is_listening = false,
            Step::Wait => (state.workers[0], state.is_notified) = (Worker::Awake, false),
            Step::Advance if self.writers && (0..last.candidate).any(|id| last.is_open(id)) => return None,
            Step::Advance => {
                state.floor = last.staged().fold(last.candidate, usize::min);
                state.candidate = last.producers.len().saturating_sub(1);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ORDER, |_, state: &State| {
                let mut lane = state.lane.iter().enumerate();
                lane.all(|(at, id)| state.earlier[*id].iter().all(|earlier| state.lane[..at].contains(earlier)))
            }),
            Property::always(ONCE, |_, state: &State| {
                state.committed().filter(|id| state.lane.contains(id)).count() == state.lane.len()
            }),
            Property::always(NOT_SKIPPED, |_, state: &State| {
                state.staged().all(|id| id >= state.floor) && (0..state.floor).all(|id| !state.is_open(id))
            }),
            Property::always(WOKEN, |_, state: &State| {
                state.workers[0] != Worker::Asleep || state.is_notified || state.staged().next().is_none()
            }),
            Property::sometimes(LATE_COMMIT, |_, state: &State| state.lane.len() == EVENTS && !state.lane.is_sorted()),
        ]
    }
}
