//! A model of delivery: workers share lanes while they are killed, suspended and disconnected from the database.
//!
//! [`state`] has the data, [`steps`] the transitions, and [`properties`] the properties. A step is atomic: one statement,
//! one request, or one decision based on the clock.
//!
//! Time advances in shared ticks. Only capped ages are stored, so the state space is finite. Within a tick, a running
//! worker finishes its requests and, if the database is up, sends a heartbeat. Not modeled: multiple endpoints,
//! concurrency limits, retention, crash isolation, graceful shutdown, skipping of locked lanes, interrupted statements
//! that commit later, the grace period after an outage (the properties hold without it), and retry delays.

pub mod properties;
pub mod staging;
pub mod state;
pub mod steps;

use stateright::{Model, Property};

use self::state::{Database, Power, State};

/// The limits of the search.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Workers.
    pub workers: usize,
    /// Lanes.
    pub lanes: usize,
    /// Initial deliveries per lane.
    pub deliveries: u8,
    /// Deliveries enqueued later, in any lane.
    pub later: u8,
    /// Claims per lane.
    pub claims: u8,
    /// The length of a lease, in ticks.
    pub lease: u8,
    /// Kills of a worker.
    pub kills: u8,
    /// Suspensions of a worker, each of any length.
    pub stops: u8,
    /// Database outages or freezes.
    pub outages: u8,
    /// Statements that take effect but lose their response.
    pub lost_responses: u8,
    /// Timeouts and final rejections.
    pub bad_responses: u8,
}

impl Bounds {
    /// Two workers, one lane with two deliveries, no faults.
    pub const CALM: Self = Self {
        workers: 2,
        lanes: 1,
        deliveries: 2,
        later: 0,
        claims: 2,
        lease: 3,
        kills: 0,
        stops: 0,
        outages: 0,
        lost_responses: 0,
        bad_responses: 0,
    };
}

/// The product's safeguards. Disabling one must violate a property.
#[derive(Clone, Copy, Debug)]
pub struct Guards {
    /// Recording requires the lane's current epoch and owner.
    pub epoch: bool,
    /// A worker is dead only after its counter is unchanged for [`state::HELD_FOR_ALIVE`].
    pub counter: bool,
    /// The counter is checked again when the worker is declared dead.
    pub still_stands: bool,
    /// A worker whose own heartbeat is late discards its observations.
    pub late: bool,
    /// A worker without a recent heartbeat neither claims nor sends.
    pub fence: bool,
    /// A worker that was declared dead abandons its earlier claims.
    pub life: bool,
    /// No request begins that might end after the lease.
    pub lease: bool,
    /// A delivery is sent after the one before it has ended.
    pub in_turn: bool,
    /// A timeout does not count as success.
    pub silence: bool,
    /// Lanes are released if the response to their claim was lost.
    pub orphan_scan: bool,
    /// That check reads the database before the worker's own list of lanes.
    pub rows_first: bool,
    /// A due lane can be claimed even if it still has an owner.
    pub orphans: bool,
    /// A batch of the fan-out claims a lane only if it is idle.
    pub idle: bool,
    /// `Waiting::add` prefers the report of the newer claim to the report that arrived later.
    pub newer_report: bool,
    /// `Fence::record_heartbeat` compares the start time of the worker's row; without: only its counter, which lost beats can raise.
    pub start_time: bool,
}

impl Guards {
    /// All safeguards, as in the product.
    pub const ALL: Self = Self {
        epoch: true,
        counter: true,
        still_stands: true,
        late: true,
        fence: true,
        life: true,
        lease: true,
        in_turn: true,
        silence: true,
        orphan_scan: true,
        rows_first: true,
        orphans: true,
        idle: true,
        newer_report: true,
        start_time: true,
    };
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The receiver accepts it.
    Ok,
    /// The receiver accepts it, but the response is lost.
    SilentHeard,
    /// The request is lost.
    SilentUnheard,
    /// A final rejection, which makes a dead letter.
    Refused,
}

/// One step. The indexes select a worker, and then a lane or one of the worker's tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A tick of time.
    Tick,
    /// The database stops, and connections break.
    DatabaseUnavailable,
    /// The database freezes, and connections stay open.
    DatabaseFrozen,
    /// The database recovers.
    DatabaseBack,
    /// SIGKILL.
    Kill(usize),
    /// SIGSTOP.
    Stop(usize),
    /// SIGCONT.
    Continue(usize),
    /// A delivery is appended to the lane.
    Enqueue(usize),
    /// `heartbeat::watch` sends a heartbeat and checks the other workers. `false`: the response is lost.
    Watch(usize, bool),
    /// `workers::declare_dead`.
    DeclareDead(usize),
    /// The claim loop decides to claim.
    ClaimRound(usize),
    /// `claim::claim`, and the start of the lanes' tasks. `false`: the response is lost.
    Claim(usize, bool),
    /// `workers::owned_lanes` lists the worker's lanes, to find orphaned ones.
    OwnedLanes(usize),
    /// `workers::give_back` releases them.
    GiveBack(usize),
    /// The fan-out finds the worker ready.
    Open(usize),
    /// `staged::fan_out` and its commit, which the lane's lock makes atomic. `false`: the response is lost.
    FanOut(usize, usize, bool),
    /// `LaneRun::may_send`, or an earlier exit of the task.
    MaySend(usize, usize),
    /// `LaneRun::send`, and the report of its outcome.
    Send(usize, usize, Response),
    /// `record::record`, and the handling of its result. `false`: the response is lost.
    Record(usize, usize, bool),
}

/// The model.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The limits of the search.
    pub bounds: Bounds,
    /// The enabled safeguards.
    pub guards: Guards,
}

impl Delivery {
    /// Creates a model with all safeguards.
    pub fn new(bounds: Bounds) -> Self {
        Self { bounds, guards: Guards::ALL }
    }

    /// Appends the possible steps that are not faults.
    pub fn fair(&self, state: &State, steps: &mut Vec<Step>) {
        if state.database == Database::Up {
            for index in 0..state.workers.len() {
                if state.workers[index].power == Power::Running {
                    self.statements(state, index, steps);
                }
            }
        }
        for (index, worker) in state.workers.iter().enumerate().filter(|(_, worker)| worker.power == Power::Running) {
            for (offset, run) in worker.runs.iter().enumerate() {
                if run.under_way.is_some() {
                    steps.push(Step::Send(index, offset, Response::Ok));
                } else {
                    steps.push(Step::MaySend(index, offset));
                }
            }
            if !worker.chosen
                && !worker.orphan_scan
                && worker.looked.is_none()
                && worker.is_fence_open(self.guards)
                && state.is_something_due(self.guards)
            {
                steps.push(Step::ClaimRound(index));
            }
        }
        if state.may_tick() {
            steps.push(Step::Tick);
        }
    }

    fn statements(&self, state: &State, index: usize, steps: &mut Vec<Step>) {
        let worker = &state.workers[index];
        if worker.doomed.is_some() {
            steps.push(Step::DeclareDead(index));
        } else if worker.since_beat > 0 {
            steps.push(Step::Watch(index, true));
        }
        for (lane, waiting) in worker.waiting.iter().enumerate() {
            if waiting.is_some() {
                steps.push(Step::Record(index, lane, true));
            }
        }
        if worker.looked.is_some() {
            steps.push(Step::GiveBack(index));
        } else if worker.orphan_scan {
            steps.push(Step::OwnedLanes(index));
        } else if worker.chosen {
            steps.push(Step::Claim(index, true));
        }
    }

    fn faults(&self, state: &State, steps: &mut Vec<Step>) {
        let used = state.used;
        if state.database != Database::Up {
            steps.push(Step::DatabaseBack);
        } else if used.outages < self.bounds.outages {
            steps.extend([Step::DatabaseUnavailable, Step::DatabaseFrozen]);
        }
        for (index, worker) in state.workers.iter().enumerate() {
            if worker.power != Power::Dead && used.kills < self.bounds.kills {
                steps.push(Step::Kill(index));
            }
            match worker.power {
                Power::Running if used.stops < self.bounds.stops => steps.push(Step::Stop(index)),
                Power::Stopped => steps.push(Step::Continue(index)),
                Power::Running | Power::Dead => {}
            }
        }
        if used.later < self.bounds.later {
            steps.extend((0..state.lanes.len()).map(Step::Enqueue));
            self.batches(state, steps);
        }
    }
}

impl Delivery {
    /// Appends the steps of batches that claim lanes for their worker.
    fn batches(&self, state: &State, steps: &mut Vec<Step>) {
        for (index, worker) in state.workers.iter().enumerate() {
            if worker.power != Power::Running || state.database != Database::Up {
                continue;
            }
            if worker.opened.is_some() {
                steps.extend((0..state.lanes.len()).map(|lane| Step::FanOut(index, lane, true)));
            } else if worker.is_fence_open(self.guards) {
                steps.push(Step::Open(index));
            }
        }
    }
}

impl Model for Delivery {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::new(self.bounds)]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.fair(state, steps);
        self.faults(state, steps);
        for step in steps.clone() {
            match step {
                Step::Watch(worker, true) if state.used.lost_responses < self.bounds.lost_responses => {
                    steps.push(Step::Watch(worker, false));
                }
                Step::Claim(worker, true) if state.used.lost_responses < self.bounds.lost_responses => {
                    steps.push(Step::Claim(worker, false));
                }
                Step::FanOut(worker, lane, true) if state.used.lost_responses < self.bounds.lost_responses => {
                    steps.push(Step::FanOut(worker, lane, false));
                }
                Step::Record(worker, lane, true) if state.used.lost_responses < self.bounds.lost_responses => {
                    steps.push(Step::Record(worker, lane, false));
                }
                Step::Send(worker, run, Response::Ok) if state.used.bad_responses < self.bounds.bad_responses => {
                    let responses = [Response::SilentHeard, Response::SilentUnheard, Response::Refused];
                    steps.extend(responses.map(|response| Step::Send(worker, run, response)));
                }
                _ => {}
            }
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut next = last.clone();
        steps::take(&mut next, step, self);
        next.runs_in_order();
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::properties()
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.lanes.iter().all(|lane| lane.epoch <= self.bounds.claims)
    }
}
