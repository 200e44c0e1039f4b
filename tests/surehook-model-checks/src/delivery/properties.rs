//! The safety and reachability properties of the delivery model.

use stateright::Property;

use super::state::{Database, Event, Power, Row, State, Worker};
use super::{Delivery, Response, Step, steps};

/// Every finished delivery has arrived or is a dead letter.
pub const NO_LOSS: &str = "a finished delivery arrived or is a dead letter";
/// Only enqueued deliveries arrive or become dead letters.
pub const NO_INVENTION: &str = "only enqueued deliveries arrive";
/// A delivery first arrives only after all its predecessors were accepted or rejected.
pub const ORDER: &str = "first arrivals are in order";
/// At most one claim of a lane can start requests.
pub const ONE: &str = "one claim of a lane sends";
/// A database outage does not get a worker declared dead.
pub const INNOCENT: &str = "a running worker is not declared dead";
/// An owned lane has a task, a pending report, or a pending check for orphans.
pub const IN_HAND: &str = "no owned lane is forgotten";
/// From everywhere, everything is delivered once faults cease. See [`recovers`].
pub const RECOVERS: &str = "recovers";
/// Reached: a lane was taken over.
pub const TAKEOVER: &str = "a takeover";
/// Reached: a stale record was refused.
pub const DISCARDED: &str = "a stale record";
/// Reached: something was sent twice.
pub const REPEAT: &str = "a repeat on the wire";
/// Reached: a rejection was not recorded within the lease, and the retry was accepted after later deliveries.
pub const CHANGED_MIND: &str = "a rejected delivery is accepted late";
/// Reached: everything was delivered.
pub const FINISHED: &str = "everything delivered";

/// Steps that a recovery may take; far more than it needs.
const RECOVERY_STEPS_MAX: usize = 300;

/// Returns all properties.
pub fn properties() -> Vec<Property<Delivery>> {
    vec![
        Property::always(NO_LOSS, |_, state| is_nothing_lost(state)),
        Property::always(NO_INVENTION, |_, state: &State| {
            state.lanes.iter().all(|lane| {
                lane.arrived.iter().all(|seq| (1..=lane.last).contains(seq)) && u32::from(lane.dead) < 2 << lane.last
            })
        }),
        Property::always(ORDER, |_, state| is_in_order(state)),
        Property::always(ONE, one_sends),
        Property::always(INNOCENT, |_, state: &State| state.event != Event::Wronged),
        Property::always(IN_HAND, |_, state| is_in_hand(state)),
        Property::always(RECOVERS, recovers),
        Property::sometimes(TAKEOVER, |_, state: &State| state.event == Event::TookOver),
        Property::sometimes(DISCARDED, |_, state: &State| state.event == Event::Discarded),
        Property::sometimes(REPEAT, |_, state: &State| state.event == Event::Repeated),
        Property::sometimes(CHANGED_MIND, |_, state: &State| state.lanes.iter().any(|lane| !lane.arrived.is_sorted())),
        Property::sometimes(FINISHED, |_, state| is_finished(state)),
    ]
}

fn is_nothing_lost(state: &State) -> bool {
    state.lanes.iter().all(|lane| (1..=lane.done).all(|seq| lane.arrived.contains(&seq) || lane.dead >> seq & 1 == 1))
}

fn is_in_order(state: &State) -> bool {
    !state.lanes.iter().any(|lane| lane.out_of_order)
}

fn is_finished(state: &State) -> bool {
    state.lanes.iter().all(|lane| lane.done == lane.last && lane.owner.is_none() && lane.ready.is_none())
}

fn one_sends(model: &Delivery, state: &State) -> bool {
    (0..state.lanes.len()).all(|lane| {
        let runs = state.workers.iter().flat_map(|worker| worker.runs.iter().map(move |run| (worker, run)));
        runs.filter(|(worker, run)| run.lane == lane && worker.would_send(run, model.guards)).count() <= 1
    })
}

fn is_in_hand(state: &State) -> bool {
    state.lanes.iter().enumerate().all(|(number, lane)| {
        let Some(worker) = lane.owner.map(|owner| &state.workers[owner]) else { return true };
        let has_run = worker.runs.iter().any(|run| run.lane == number && run.epoch == lane.epoch && !run.lost);
        let has_report = worker.waiting[number].as_ref().is_some_and(|report| report.epoch == lane.epoch);
        worker.power == Power::Dead || worker.orphan_scan || worker.looked.is_some() || has_run || has_report
    })
}

/// Whether everything is delivered once faults stop: the database recovers, suspended workers resume, a new worker
/// joins, and the receiver accepts every request. Steps then run in a fixed order, with ticks last.
///
/// This replaces the checker's `eventually`, which ignores cycles and would need fairness assumptions. It shows that no
/// state leaves a lane permanently stuck.
pub fn recovers(model: &Delivery, state: &State) -> bool {
    let mut state = state.clone();
    state.database = Database::Up;
    let (workers, lanes) = (state.workers.len() + 1, state.lanes.len());
    for worker in &mut state.workers {
        worker.seen.push(None);
        if worker.power == Power::Stopped {
            worker.power = Power::Running;
        }
    }
    state.rows.push(Row::default());
    state.workers.push(Worker::new(workers, lanes));
    let mut choices = Vec::new();
    for _ in 0..RECOVERY_STEPS_MAX {
        if !is_nothing_lost(&state) || !is_in_order(&state) {
            return false;
        }
        if is_finished(&state) && state.workers.iter().all(|worker| worker.runs.is_empty()) {
            return true;
        }
        choices.clear();
        model.fair(&state, &mut choices);
        let Some(step) = choices.iter().min_by_key(|step| rank(step)) else { return false };
        steps::take(&mut state, *step, model);
    }
    false
}

fn rank(step: &Step) -> u8 {
    match step {
        Step::Watch(..) => 0,
        Step::DeclareDead(_) => 1,
        Step::Record(..) => 2,
        Step::OwnedLanes(_) | Step::GiveBack(_) => 3,
        Step::Send(_, _, Response::Ok) => 4,
        Step::MaySend(..) => 5,
        Step::Claim(..) => 6,
        Step::ClaimRound(_) => 7,
        _ => 8,
    }
}
