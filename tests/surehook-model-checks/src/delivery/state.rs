//! The modeled state of the database, the workers and the receiver.

use super::{Bounds, Guards};

/// Ticks without a heartbeat before a worker counts as dead. A heartbeat opens the fence for the same time.
pub const HELD_FOR_ALIVE: u8 = 3;
/// The longest interval between heartbeats that is not late.
pub const LATE: u8 = 1;
/// The longest duration of a request, in ticks.
pub const TIMEOUT: u8 = 1;
/// The cap on heartbeat counters. At the cap, earlier observations are decremented instead.
pub const COUNT_MAX: u8 = 3;

/// The database's availability.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Database {
    /// Available.
    Up,
    /// Unavailable.
    Down,
}

/// The state of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Power {
    /// Running.
    Running,
    /// Suspended.
    Stopped,
    /// Killed.
    Dead,
}

/// A notable effect of the last step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// Nothing.
    None,
    /// A lane was claimed from another owner.
    TookOver,
    /// A report for a lost claim was discarded.
    Discarded,
    /// A duplicate arrived.
    Repeated,
    /// A worker that was never suspended was declared dead.
    Wronged,
}

/// Counters for the limits in [`Bounds`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Used {
    /// See [`Bounds`].
    pub later: u8,
    /// See [`Bounds`].
    pub kills: u8,
    /// See [`Bounds`].
    pub stops: u8,
    /// See [`Bounds`].
    pub outages: u8,
    /// See [`Bounds`].
    pub lost_responses: u8,
    /// See [`Bounds`].
    pub bad_responses: u8,
}

/// A row of `outbox_lanes`, with its dead letters and arrivals.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lane {
    /// The newest delivery.
    pub last: u8,
    /// Every delivery up to here has ended.
    pub done: u8,
    /// The owning worker.
    pub owner: Option<usize>,
    /// Grows with each claim.
    pub epoch: u8,
    /// Ticks until it is due, or `None` if it is idle.
    pub ready: Option<u8>,
    /// Dead letters, a bit each.
    pub dead: u8,
    /// Accepted deliveries, in order of first arrival.
    pub arrived: Vec<u8>,
    /// Rejected deliveries, a bit each.
    pub refused: u8,
    /// A delivery first arrived before one of its predecessors.
    pub out_of_order: bool,
}

impl Lane {
    /// Whether a claim would take it.
    pub fn is_due(&self, guards: Guards) -> bool {
        self.ready == Some(0) && (self.owner.is_none() || guards.orphans)
    }
}

/// A row of `outbox_workers`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Row {
    /// Its counter; None: there is no row.
    pub count: Option<u8>,
    /// It was declared dead, and no heartbeat has been acknowledged since.
    pub died: bool,
}

/// An observed counter, and how long it has been unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Seen {
    /// The counter; 0: an older one.
    pub count: u8,
    /// Ticks.
    pub age: u8,
}

/// A lane's task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Run {
    /// Its lane.
    pub lane: usize,
    /// The epoch of its claim.
    pub epoch: u8,
    /// The last delivery that it finished.
    pub done: u8,
    /// The newest delivery that it knows of.
    pub last: u8,
    /// Ticks left of its lease.
    pub lease: u8,
    /// The claim was made before the worker was declared dead.
    pub old_life: bool,
    /// The task knows that it lost the lane.
    pub lost: bool,
    /// The age of the request in flight, in ticks.
    pub under_way: Option<u8>,
}

/// A result that awaits recording.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Report {
    /// The epoch of the claim.
    pub epoch: u8,
    /// The last finished delivery.
    pub done: u8,
    /// Dead letters, a bit each.
    pub dead: u8,
    /// The lane is to be released.
    pub release: bool,
}

/// A worker process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Worker {
    /// Whether it runs.
    pub power: Power,
    /// It was stopped once.
    pub was_stopped: bool,
    /// Its last acknowledged counter.
    pub count: u8,
    /// Ticks since it sent its last acknowledged heartbeat.
    pub fence_age: u8,
    /// Ticks since its heartbeat loop last ran.
    pub since_beat: u8,
    /// Its observations of the other workers.
    pub seen: Vec<Option<Seen>>,
    /// The worker that it is about to declare dead, and that worker's counter.
    pub doomed: Option<(usize, u8)>,
    /// The claim loop has checked the fence and is about to claim.
    pub chosen: bool,
    /// It was declared dead after that.
    pub chosen_in_old_life: bool,
    /// Its fan-out has found it ready and is about to run a batch; true: it was declared dead after that.
    pub opened: Option<bool>,
    /// The response to a claim was lost.
    pub orphan_scan: bool,
    /// The epoch of each lane, as read so far by the check for orphaned lanes.
    pub looked: Option<Vec<Option<u8>>>,
    /// The epochs of the lanes that it holds.
    pub held: Vec<Option<u8>>,
    /// The tasks.
    pub runs: Vec<Run>,
    /// The recorder's reports, per lane.
    pub waiting: Vec<Option<Report>>,
}

impl Worker {
    /// Creates a newly started worker.
    pub fn new(workers: usize, lanes: usize) -> Self {
        Self {
            power: Power::Running,
            was_stopped: false,
            count: 0,
            fence_age: HELD_FOR_ALIVE,
            since_beat: 1,
            seen: vec![None; workers],
            doomed: None,
            chosen: false,
            chosen_in_old_life: false,
            opened: None,
            orphan_scan: false,
            looked: None,
            held: vec![None; lanes],
            runs: Vec::new(),
            waiting: vec![None; lanes],
        }
    }

    /// `Fence::generation`.
    pub fn is_fence_open(&self, guards: Guards) -> bool {
        self.fence_age < HELD_FOR_ALIVE || !guards.fence
    }

    /// Whether the task would start a request now.
    pub fn would_send(&self, run: &Run, guards: Guards) -> bool {
        self.power == Power::Running
            && !run.lost
            && run.done < run.last
            && (run.lease > TIMEOUT || !guards.lease)
            && (!run.old_life || !guards.life)
            && self.is_fence_open(guards)
    }
}

/// The state of the whole system.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The database's availability.
    pub database: Database,
    /// Its lanes.
    pub lanes: Vec<Lane>,
    /// The rows of `outbox_workers`.
    pub rows: Vec<Row>,
    /// The processes.
    pub workers: Vec<Worker>,
    /// Consumption of the bounds.
    pub used: Used,
    /// The effect of the last step.
    pub event: Event,
}

impl State {
    /// Creates new workers, and lanes with their initial deliveries.
    pub fn new(bounds: Bounds) -> Self {
        let ready = (bounds.deliveries > 0).then_some(0);
        let lane = Lane {
            last: bounds.deliveries,
            done: 0,
            owner: None,
            epoch: 0,
            ready,
            dead: 0,
            arrived: Vec::new(),
            refused: 0,
            out_of_order: false,
        };
        Self {
            database: Database::Up,
            lanes: vec![lane; bounds.lanes],
            rows: vec![Row::default(); bounds.workers],
            workers: vec![Worker::new(bounds.workers, bounds.lanes); bounds.workers],
            used: Used::default(),
            event: Event::None,
        }
    }

    /// Whether a claim would take something.
    pub fn is_something_due(&self, guards: Guards) -> bool {
        self.lanes.iter().any(|lane| lane.is_due(guards))
    }

    /// Whether time can advance: every running worker has finished its requests and, if possible, sent a heartbeat.
    pub fn may_tick(&self) -> bool {
        self.workers.iter().filter(|worker| worker.power == Power::Running).all(|worker| {
            (self.database == Database::Down || worker.since_beat == 0)
                && worker.runs.iter().all(|run| run.under_way.is_none_or(|age| age < TIMEOUT))
        })
    }

    /// Sorts each worker's tasks, so that equivalent states compare equal.
    pub fn runs_in_order(&mut self) {
        self.workers.iter_mut().for_each(|worker| worker.runs.sort_unstable());
    }
}
