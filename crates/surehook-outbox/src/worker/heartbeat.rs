//! The heartbeat: advances this worker's counter, publishes its concurrency limits, and frees the lanes of dead
//! workers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_runtime::error::error_chain;
use surehook_runtime::postgres::pause::{self, PauseState};
use surehook_runtime::supervision::liveness::Tracker;
use surehook_runtime::{DatabaseError, Session};
use tokio::task::JoinSet;

use super::Shared;
use super::fence::{FenceChange, HEARTBEAT_TIME_MAX};
use super::observations::Observations;
use crate::store::lanes::concurrency;
use crate::store::lanes::workers::{self, Beat, Heartbeat};

/// At this interval, a dead worker is detected within four seconds of its last heartbeat.
const BEAT_EVERY: Duration = Duration::from_millis(500);
/// The interval of a worker that has had neither lanes nor other workers to check for [`IDLE_AFTER`].
const IDLE_BEAT_EVERY: Duration = Duration::from_secs(1);
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// A heartbeat that fails after this long does not count as progress, so that minutes of timeouts are reported as one
/// stall.
const STALLED_AFTER: Duration = Duration::from_secs(15);

pub(super) async fn run(shared: Arc<Shared>) {
    let _ended = shared.stops.heartbeat_ended.clone().drop_guard();
    let mut observations = Observations::new(Instant::now());
    let mut tracker = shared.settings.pulse.track_failures("heartbeat");
    shared.liveness.heartbeat.beat();

    // Heartbeats continue during a graceful stop, until the lanes are released.
    while !shared.stops.recorder.is_cancelled() && !shared.stops.give_up.is_cancelled() {
        shared.progress.heartbeat.mark_busy();
        if let Err(error) = watch(&shared, observations, &mut tracker).await {
            tracing::debug!(error = %error_chain(&error), "heartbeat interrupted; discarding observations of other workers");
        }
        if shared.progress.heartbeat.busy_for() < STALLED_AFTER {
            shared.liveness.heartbeat.beat();
        }
        observations = Observations::after_outage(Instant::now());
        tokio::select! {
            () = tokio::time::sleep(BEAT_EVERY) => {}
            () = shared.stops.recorder.cancelled() => {}
            () = shared.stops.give_up.cancelled() => {}
        }
    }
    shared.liveness.heartbeat.mark_idle();
}

/// A loop of this worker that hangs, or whose statements the database keeps rejecting.
fn stalled(shared: &Shared) -> Option<&'static str> {
    let ages = [shared.liveness.claims.age(), shared.liveness.recorder.age()];
    // A heartbeat that gets written has stopped failing.
    let failures = shared.settings.pulse.failures();
    let rejected = failures.iter().find(|failure| failure.is_rejection && failure.name != "heartbeat");
    let hanging = ages.into_iter().find(|age| age.age >= shared.settings.stalled_after).map(|age| age.name);
    hanging.or(rejected.map(|failure| failure.name))
}

/// Sends heartbeats and checks other workers on one connection, until it breaks, or the worker stops or is paused.
async fn watch(
    shared: &Arc<Shared>,
    mut observations: Observations,
    tracker: &mut Tracker,
) -> Result<(), DatabaseError> {
    let session = shared.database.worker_session().await?;
    if !confirm_database(shared, &session, tracker).await? {
        return Ok(());
    }

    // A takeover runs in its own task. With many due lanes it is slow, and concurrent takeovers wait for each other.
    let mut taking_over = JoinSet::new();
    let mut busy_at = Instant::now();
    let mut delays = shared.settings.pulse.track_failures("sending");

    loop {
        let sent = Instant::now();
        shared.progress.heartbeat.mark_busy();
        let Beat { count, started_at, is_copy, server, others } =
            tracker.record(workers::beat(&session, shared.id, &shared.settings.node, stalled(shared)).await)?;
        shared.liveness.heartbeat.beat();
        delays.record_delay(sent.elapsed(), HEARTBEAT_TIME_MAX);

        // A restore can replace the tables under an open connection. The new ones have no row of this worker.
        // A pooler can also switch that connection to a copy or to another server, which have the row.
        let is_in_doubt = count == 1
            || is_copy
            || server != shared.fence.server()
            || pause::last_state(&shared.database) != PauseState::Sending;
        if is_in_doubt && !confirm_database(shared, &session, tracker).await? {
            return Ok(());
        }
        shared.fence.confirm_server(server);
        handle_fence_change(shared, shared.fence.record_heartbeat(sent, count, started_at));

        // Store the concurrency limits for operators, and clean up.
        let (changed, forgotten) = shared.limiter.changed();
        concurrency::write(&session, shared.id, &changed, &forgotten).await?;
        shared.limiter.written(changed);
        shared.sender.close_idle();
        while taking_over.try_join_next().is_some() {}

        // Take over the lanes of one dead worker at a time.
        let dead = observations.record(&others, sent, Instant::now());
        if let Some(dead) = dead.filter(|_| taking_over.is_empty()) {
            observations.forget(dead.worker_id);
            taking_over.spawn(take_over(Arc::clone(shared), dead));
        }

        // A worker that is alone and idle beats less often.
        if !others.is_empty() || shared.limiter.active() > 0 {
            busy_at = Instant::now();
        }
        let next_at = sent + interval(busy_at.elapsed(), shared.database.response_timeout());
        tokio::select! {
            () = tokio::time::sleep_until(next_at.into()) => {}
            () = shared.stops.recorder.cancelled() => return Ok(()),
            () = shared.stops.give_up.cancelled() => return Ok(()),
        }
    }
}

/// Closes the fence, and returns whether a heartbeat may open it again. It may not in a copy, at a new address, or in a
/// paused or replaced database.
async fn confirm_database(shared: &Shared, session: &Session, tracker: &mut Tracker) -> Result<bool, DatabaseError> {
    shared.fence.close();
    // A successful read must not hide that heartbeats keep failing.
    let state = pause::refresh(&shared.database, session).await.or_else(|error| tracker.record(Err(error)))?;
    if state != PauseState::Sending {
        workers::leave(session, shared.id).await?;
    }
    Ok(state == PauseState::Sending)
}

/// The heartbeat's connection is closed after `response_timeout` without traffic.
fn interval(idle_for: Duration, response_timeout: Duration) -> Duration {
    if idle_for < IDLE_AFTER { BEAT_EVERY } else { (response_timeout / 4).clamp(BEAT_EVERY, IDLE_BEAT_EVERY) }
}

fn handle_fence_change(shared: &Shared, change: FenceChange) {
    match change {
        FenceChange::Open => return,
        FenceChange::Opened => {}
        FenceChange::WasDeclaredDead => {
            tracing::warn!("this worker stalled and other workers took over its lanes; resuming");
        }
    }
    shared.wake.wake_here();
}

/// A failed takeover is retried after a later check, because the counter remains unchanged.
async fn take_over(shared: Arc<Shared>, dead: Heartbeat) {
    let declared = async { workers::declare_dead(&mut shared.database.worker_session().await?, dead).await };
    match declared.await {
        Ok(Some(lanes)) => {
            tracing::warn!(worker = %dead.worker_id, lanes, "a worker's heartbeat stopped; released its lanes");
            shared.wake.wake();
        }
        Ok(None) => {}
        Err(error) => {
            tracing::debug!(error = %error_chain(&error), "cannot take over a dead worker's lanes; retrying");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_idle_worker_beats_less_often() {
        for (idle_s, timeout_s, expected_ms) in [(0, 30, 500), (4, 30, 500), (5, 30, 1000), (60, 2, 500), (60, 1, 500)]
        {
            let found = interval(Duration::from_secs(idle_s), Duration::from_secs(timeout_s));
            assert_eq!(found.as_millis(), expected_ms, "idle for {idle_s} s, timeout {timeout_s} s");
        }
    }
}
