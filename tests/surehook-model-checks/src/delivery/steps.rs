//! The transitions of the delivery model, named after the functions that they mirror.

use super::state::{
    COUNT_MAX, Database, Event, HELD_FOR_ALIVE, LATE, Lane, Power, Report, Row, Run, Seen, State, TIMEOUT, Worker,
};
use super::{Delivery, Guards, Response, Step};

/// Takes one step.
pub fn take(state: &mut State, step: Step, model: &Delivery) {
    let guards = model.guards;
    state.event = Event::None;
    match step {
        Step::Tick => tick(state),
        Step::DatabaseUnavailable | Step::DatabaseFrozen => {
            state.used.outages += 1;
            state.database = Database::Down;
            if step == Step::DatabaseUnavailable {
                for worker in &mut state.workers {
                    worker.seen.fill(None);
                    worker.doomed = None;
                    // The transaction of the batch goes with its connection.
                    worker.opened = None;
                }
            }
        }
        Step::DatabaseBack => state.database = Database::Up,
        Step::Kill(index) => {
            state.used.kills += 1;
            let (workers, lanes) = (state.workers.len(), state.lanes.len());
            state.workers[index] = Worker { power: Power::Dead, since_beat: 0, ..Worker::new(workers, lanes) };
        }
        Step::Stop(index) => {
            state.used.stops += 1;
            let worker = &mut state.workers[index];
            (worker.power, worker.was_stopped) = (Power::Stopped, true);
        }
        Step::Continue(index) => state.workers[index].power = Power::Running,
        Step::Enqueue(lane) => {
            state.used.later += 1;
            let lane = &mut state.lanes[lane];
            lane.last += 1;
            lane.ready = lane.ready.or(Some(0));
        }
        Step::Watch(index, has_response) => watch(state, index, has_response, model),
        Step::DeclareDead(index) => declare_dead(state, index, guards),
        Step::ClaimRound(index) => {
            let worker = &mut state.workers[index];
            (worker.chosen, worker.chosen_in_old_life) = (true, false);
        }
        Step::Claim(index, has_response) => claim(state, index, has_response, model),
        Step::OwnedLanes(index) => owned_lanes(state, index, guards),
        Step::GiveBack(index) => give_back(state, index, guards),
        Step::Open(index) => state.workers[index].opened = Some(false),
        Step::FanOut(index, lane, has_response) => fan_out(state, index, lane, has_response, model),
        Step::MaySend(index, run) => may_send(state, index, run, guards),
        Step::Send(index, run, response) => send(state, index, run, response, guards),
        Step::Record(index, lane, has_response) => record(state, index, lane, has_response, model),
    }
}

fn older(age: &mut u8, max: u8) {
    *age = (*age + 1).min(max);
}

fn tick(state: &mut State) {
    for lane in &mut state.lanes {
        lane.ready = lane.ready.map(|left| left.saturating_sub(1));
    }
    for worker in state.workers.iter_mut().filter(|worker| worker.power != Power::Dead) {
        older(&mut worker.fence_age, HELD_FOR_ALIVE);
        older(&mut worker.since_beat, LATE + 1);
        worker.seen.iter_mut().flatten().for_each(|seen| older(&mut seen.age, HELD_FOR_ALIVE));
        for run in &mut worker.runs {
            run.lease = run.lease.saturating_sub(1);
            run.under_way.iter_mut().for_each(|age| older(age, TIMEOUT));
        }
    }
}

/// Records a heartbeat. At the counter's cap, observations are decremented instead.
fn beat(state: &mut State, index: usize) -> u8 {
    let count = state.rows[index].count.map_or(1, |count| count + 1);
    if count > COUNT_MAX {
        let known = &mut state.workers[index].count;
        *known = (*known).min(COUNT_MAX - 1);
        for worker in &mut state.workers {
            worker.seen[index].iter_mut().filter(|seen| seen.count == COUNT_MAX).for_each(|seen| seen.count = 0);
            if worker.doomed == Some((index, COUNT_MAX)) {
                worker.doomed = Some((index, 0));
            }
        }
    }
    let count = count.min(COUNT_MAX);
    state.rows[index].count = Some(count);
    count
}

fn watch(state: &mut State, index: usize, has_response: bool, model: &Delivery) {
    let guards = model.guards;
    let count = beat(state, index);
    let rows = state.rows.clone();
    let worker = &mut state.workers[index];
    let was_late = std::mem::take(&mut worker.since_beat) > LATE;
    if !has_response {
        state.used.lost_responses += 1;
        worker.seen.fill(None);
        return;
    }
    // `Fence::record_heartbeat`.
    let died = if guards.start_time { rows[index].died && worker.count > 0 } else { count <= worker.count };
    (worker.count, worker.fence_age) = (count, 0);
    if died {
        worker.runs.iter_mut().for_each(|run| run.old_life = true);
        worker.chosen_in_old_life = worker.chosen;
        worker.opened = worker.opened.map(|_| true);
    }
    if was_late && guards.late {
        worker.seen.fill(None);
    }
    for (other, row) in rows.iter().enumerate().filter(|(other, _)| *other != index) {
        let seen = worker.seen[other];
        worker.seen[other] = match (row.count, seen) {
            (None, _) => None,
            (Some(count), _) if !guards.counter => {
                worker.doomed = Some((other, count));
                None
            }
            (Some(count), Some(seen)) if seen.count == count && seen.age >= HELD_FOR_ALIVE => {
                worker.doomed = Some((other, count));
                None
            }
            (Some(count), Some(seen)) if seen.count == count => Some(seen),
            (Some(count), _) => Some(Seen { count, age: 0 }),
        };
    }
    state.rows[index].died = false;
}

fn declare_dead(state: &mut State, index: usize, guards: Guards) {
    let Some((dead, count)) = state.workers[index].doomed.take() else { return };
    let stands = state.rows[dead].count;
    if stands.is_none() || (stands != Some(count) && guards.still_stands) {
        return;
    }
    state.rows[dead] = Row { count: None, died: true };
    if state.workers[dead].power == Power::Running && !state.workers[dead].was_stopped {
        state.event = Event::Wronged;
    }
    for lane in state.lanes.iter_mut().filter(|lane| lane.owner == Some(dead) && lane.ready.is_some()) {
        lane.ready = Some(0);
    }
}

fn claim(state: &mut State, index: usize, has_response: bool, model: &Delivery) {
    let (guards, lease) = (model.guards, model.bounds.lease);
    let worker = &mut state.workers[index];
    let old_life = std::mem::take(&mut worker.chosen_in_old_life);
    worker.chosen = false;
    if !has_response {
        state.used.lost_responses += 1;
        worker.orphan_scan = guards.orphan_scan;
    }
    for (number, lane) in state.lanes.iter_mut().enumerate().filter(|(_, lane)| lane.is_due(guards)) {
        if lane.owner.is_some_and(|owner| owner != index) {
            state.event = Event::TookOver;
        }
        begin(worker, (index, number), lane, has_response, old_life, lease);
    }
}

/// Assigns a lane to the worker, and starts its task unless the response is lost.
fn begin(
    worker: &mut Worker,
    (index, number): (usize, usize),
    lane: &mut Lane,
    has_response: bool,
    old_life: bool,
    lease: u8,
) {
    lane.owner = Some(index);
    lane.epoch += 1;
    lane.ready = Some(lease);
    if has_response {
        worker.held[number] = Some(lane.epoch);
        let (done, last) = (lane.done, lane.last);
        let epoch = lane.epoch;
        worker.runs.push(Run { lane: number, epoch, done, last, lease, old_life, lost: false, under_way: None });
    }
}

fn fan_out(state: &mut State, index: usize, number: usize, has_response: bool, model: &Delivery) {
    let (worker, lane) = (&mut state.workers[index], &mut state.lanes[number]);
    state.used.later += 1;
    let old_life = worker.opened.take() == Some(true);
    if !has_response {
        state.used.lost_responses += 1;
        worker.orphan_scan = model.guards.orphan_scan;
    }
    let is_idle = lane.last == lane.done && lane.owner.is_none();
    lane.last += 1;
    if is_idle || !model.guards.idle {
        begin(worker, (index, number), lane, has_response, old_life, model.bounds.lease);
    } else {
        lane.ready = lane.ready.or(Some(0));
    }
}

fn owned_lanes(state: &mut State, index: usize, guards: Guards) {
    let is_named = |lane: &Lane| (lane.owner == Some(index) && lane.ready.is_some()).then_some(lane.epoch);
    let rows = state.lanes.iter().map(is_named).collect();
    let worker = &mut state.workers[index];
    worker.orphan_scan = false;
    worker.looked = Some(if guards.rows_first { rows } else { worker.held.clone() });
}

fn give_back(state: &mut State, index: usize, guards: Guards) {
    let worker = &mut state.workers[index];
    let Some(looked) = worker.looked.take() else { return };
    for (number, lane) in state.lanes.iter_mut().enumerate() {
        let claim = Some(lane.epoch);
        let is_unknown = if guards.rows_first {
            looked[number] == claim && worker.held[number] != claim
        } else {
            looked[number] != claim
        };
        if lane.ready.is_some() && lane.owner == Some(index) && is_unknown {
            (lane.owner, lane.ready) = (None, Some(0));
            lane.epoch += 1;
        }
    }
}

fn may_send(state: &mut State, index: usize, offset: usize, guards: Guards) {
    let worker = &mut state.workers[index];
    if worker.would_send(&worker.runs[offset], guards) {
        worker.runs[offset].under_way = Some(0);
        return;
    }
    let run = worker.runs.remove(offset);
    if !run.lost {
        add(worker, run.lane, Report { epoch: run.epoch, done: run.done, dead: 0, release: true }, guards);
    }
}

fn send(state: &mut State, index: usize, offset: usize, response: Response, guards: Guards) {
    if response != Response::Ok {
        state.used.bad_responses += 1;
    }
    let worker = &mut state.workers[index];
    let mut run = worker.runs.remove(offset);
    let lane = &mut state.lanes[run.lane];
    // Without the order the newest that is known goes out first, the others follow as if nothing were.
    let seq = if guards.in_turn { run.done + 1 } else { run.last - run.done };
    let is_heard = response != Response::SilentUnheard;
    if is_heard && hear(lane, seq, response == Response::Refused) {
        state.event = Event::Repeated;
    }
    let mut report = Report { epoch: run.epoch, done: run.done + 1, dead: 0, release: false };
    match response {
        Response::SilentHeard | Response::SilentUnheard if guards.silence => {
            (report.done, report.release) = (run.done, true);
        }
        Response::Refused => report.dead = 1 << seq,
        Response::Ok | Response::SilentHeard | Response::SilentUnheard => {}
    }
    report.release |= report.done >= run.last;
    (run.done, run.under_way) = (report.done, None);
    let (number, goes_on) = (run.lane, !report.release);
    add(worker, number, report, guards);
    if goes_on {
        worker.runs.push(run);
    }
}

/// Records an arrival. Returns whether the receiver had already accepted the delivery.
fn hear(lane: &mut Lane, seq: u8, is_refused: bool) -> bool {
    let has_had = |seq: u8| lane.arrived.contains(&seq) || lane.refused >> seq & 1 == 1;
    lane.out_of_order |= !has_had(seq) && !(1..seq).all(has_had);
    let is_known = lane.arrived.contains(&seq);
    if is_refused {
        lane.refused |= 1 << seq;
    } else if !is_known {
        lane.arrived.push(seq);
    }
    is_known
}

/// `Waiting::add`.
fn add(worker: &mut Worker, lane: usize, mut report: Report, guards: Guards) {
    if let Some(old) = &worker.waiting[lane] {
        if old.epoch == report.epoch {
            report.dead |= old.dead;
        } else if old.epoch > report.epoch && guards.newer_report {
            return;
        }
    }
    worker.waiting[lane] = Some(report);
}

fn record(state: &mut State, index: usize, number: usize, has_response: bool, model: &Delivery) {
    let (guards, lease) = (model.guards, model.bounds.lease);
    let (worker, lane) = (&mut state.workers[index], &mut state.lanes[number]);
    let Some(report) = worker.waiting[number].take() else { return };
    let is_mine = lane.epoch == report.epoch && lane.owner == Some(index);
    let has_ended = lane.epoch == report.epoch && lane.owner.is_none();
    if is_mine || !guards.epoch {
        lane.dead |= report.dead & !((2 << lane.done) - 1);
        lane.done = report.done;
        let renewed = if lane.ready.is_none_or(|left| left * 2 < lease) { Some(lease) } else { lane.ready };
        let all_done = lane.last == lane.done;
        lane.ready = if all_done {
            None
        } else if report.release {
            Some(0)
        } else {
            renewed
        };
        if report.release || all_done {
            lane.owner = None;
        }
    }
    if !has_response {
        state.used.lost_responses += 1;
        worker.waiting[number] = Some(report);
        return;
    }
    let holds = worker.held[number] == Some(report.epoch);
    let is_lost = !is_mine && !has_ended && guards.epoch;
    if is_lost {
        state.event = Event::Discarded;
    }
    if !holds {
        return;
    }
    let run = worker.runs.iter_mut().find(|run| run.lane == number && run.epoch == report.epoch);
    if report.release || has_ended || is_lost || lane.owner.is_none() {
        worker.held[number] = None;
        // Told only if another has it, or nothing is left.
        if let Some(run) = run.filter(|_| is_lost || !report.release) {
            run.lost = !has_ended || is_lost;
        }
    } else if let Some(run) = run {
        (run.last, run.lease) = (run.last.max(lane.last), lane.ready.unwrap_or(0));
    }
}
