//! The heartbeat: moves this worker's counter, shows its windows, and takes the lanes of a worker whose counter stands still.
//!
//! A worker is declared dead only after two reads of our own, at least [`HELD_FOR_ALIVE`] apart, showed the same counter,
//! and only if our own beats went through all the while, over one connection. After an outage of the database nobody is: what
//! was seen is forgotten with the connection, and each one has [`SETTLE`] to come back. If everything stood still, this
//! process, the machine or the database, our own beat was late too, and what was seen is forgotten as well.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use uuid::Uuid;

use super::Shared;
use super::fence::{Beaten, HELD_FOR_ALIVE};
use crate::error::error_chain;
use crate::store::workers::{self, Heartbeat};
use crate::store::{DatabaseError, windows};
use crate::supervision::liveness::Tracker;

/// How often this worker's counter moves, and those of the others are read: so one that is dead is found out within four
/// seconds of its last beat.
const BEAT_EVERY: Duration = Duration::from_millis(500);
/// Beats further apart than this say that something stood still.
const LATE: Duration = Duration::from_secs(2);
/// Who has waited for an answer for so long, and in vain, has not come round: a beat that is held up for minutes is one fault.
const IN_VAIN: Duration = Duration::from_secs(15);
/// How long after an outage nobody is judged.
const SETTLE: Duration = Duration::from_secs(10);

pub(super) async fn run(shared: Arc<Shared>) {
    let _ended = shared.stops.heartbeat_ended.clone().drop_guard();
    let mut judge_from = Instant::now();
    let mut tracker = shared.settings.pulse.track_failures("heartbeat");
    shared.pulses.heartbeat.beat();
    // Until the lanes are given back the worker is alive, so the beat goes on during a soft stop.
    while !shared.stops.recorder.is_cancelled() && !shared.stops.give_up.is_cancelled() {
        shared.watched.heartbeat.works();
        if let Err(error) = watch(&shared, &mut judge_from, &mut tracker).await {
            tracing::debug!(error = %error_chain(&error), "heartbeat interrupted; what was seen of other workers is forgotten");
        }
        if shared.watched.heartbeat.busy_for() < IN_VAIN {
            shared.pulses.heartbeat.beat();
        }
        judge_from = Instant::now() + SETTLE;
        tokio::select! {
            () = tokio::time::sleep(BEAT_EVERY) => {}
            () = shared.stops.recorder.cancelled() => {}
            () = shared.stops.give_up.cancelled() => {}
        }
    }
    shared.pulses.heartbeat.rest();
}

/// The loop of this worker that hangs although the process goes on, or whose statements the database keeps rejecting.
fn stalled(shared: &Shared) -> Option<&'static str> {
    let ages = [shared.pulses.claims.age(), shared.pulses.recorder.age()];
    // A heartbeat that gets written has stopped failing.
    let failures = shared.settings.pulse.failures();
    let rejected = failures.iter().find(|failure| failure.is_rejection && failure.name != "heartbeat");
    let hanging = ages.into_iter().find(|age| age.age >= shared.settings.stalled_after).map(|age| age.name);
    hanging.or(rejected.map(|failure| failure.name))
}

/// Beats and looks over one session until it breaks or the worker stops.
async fn watch(shared: &Arc<Shared>, judge_from: &mut Instant, tracker: &mut Tracker) -> Result<(), DatabaseError> {
    let session = shared.database.worker_session().await?;
    // Beside the beat: where very many lanes have work it takes long to find those of one worker, and others wait for each other there.
    let mut taking_over = JoinSet::new();
    // Where each counter stands, and since when.
    let mut seen: HashMap<Uuid, (i64, Instant)> = HashMap::new();
    let mut last_beat = Instant::now();
    loop {
        let sent = Instant::now();
        shared.watched.heartbeat.works();
        let (count, started_at) = tracker
            .record(workers::beat_with_start(&session, shared.id, &shared.settings.node, stalled(shared)).await)?;
        shared.pulses.heartbeat.beat();
        note(shared, shared.fence.beaten(sent, count, started_at));
        let (changed, forgotten) = shared.gate.changed();
        windows::write(&session, shared.id, &changed, &forgotten).await?;
        shared.gate.written(changed);
        shared.sender.close_idle();
        if last_beat.elapsed() > LATE {
            seen.clear();
        }
        last_beat = Instant::now();
        while taking_over.try_join_next().is_some() {}
        if last_beat >= *judge_from {
            // Taken before the read, so that a counter stands rather longer than it seems.
            let looked_at = Instant::now();
            let others = workers::others(&session, shared.id).await?;
            seen.retain(|worker_id, _| others.iter().any(|other| other.worker_id == *worker_id));
            for other in others {
                let stands = seen.entry(other.worker_id).or_insert_with(|| (other.count, Instant::now()));
                if stands.0 != other.count {
                    *stands = (other.count, Instant::now());
                } else if looked_at.duration_since(stands.1) >= HELD_FOR_ALIVE && taking_over.is_empty() {
                    seen.remove(&other.worker_id);
                    taking_over.spawn(take_over(Arc::clone(shared), other));
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(BEAT_EVERY) => {}
            () = shared.stops.recorder.cancelled() => return Ok(()),
            () = shared.stops.give_up.cancelled() => return Ok(()),
        }
    }
}

fn note(shared: &Shared, beaten: Beaten) {
    match beaten {
        Beaten::Open => return,
        Beaten::Opened => {}
        Beaten::WasDeclaredDead => {
            tracing::warn!("this worker stood still, and others took over what it held; it begins anew");
        }
    }
    shared.wake.wake_here();
}

/// What it cannot do now is done after the next look: the counter still stands.
async fn take_over(shared: Arc<Shared>, dead: Heartbeat) {
    let declared = async { workers::declare_dead(&mut shared.database.worker_session().await?, dead).await };
    match declared.await {
        Ok(Some(lanes)) => {
            tracing::warn!(worker = %dead.worker_id, lanes, "a worker's heartbeat stands still; its lanes are free again");
            shared.wake.wake();
        }
        Ok(None) => {}
        Err(error) => {
            tracing::debug!(error = %error_chain(&error), "a dead worker's lanes cannot be taken over for the moment");
        }
    }
}
