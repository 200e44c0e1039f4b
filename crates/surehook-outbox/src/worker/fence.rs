//! Fencing: a worker that may have been declared dead neither sends nor claims.
//!
//! Other workers wait at least [`PRESUMED_ALIVE`] after first seeing a heartbeat counter value. A worker is therefore
//! safe for that long after *sending* a heartbeat that was acknowledged. The check needs only the monotonic clock, so
//! it also protects a process that resumes after being suspended.
//!
//! The fence also names the PostgreSQL on which a heartbeat has confirmed the database. Claims and reads present that.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use parking_lot::Mutex;

/// The minimum time between two compared reads of a counter.
pub(super) const PRESUMED_ALIVE: Duration = Duration::from_secs(3);
/// If heartbeats take longer, the fence closes before the next one is acknowledged.
pub(super) const HEARTBEAT_TIME_MAX: Duration = Duration::from_millis(1500);

/// Increases each time this worker is declared dead. Claims from an earlier generation are void.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Generation(u64);

#[derive(Debug, Default)]
pub(super) struct Fence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    count: i64,
    started_at: Option<Timestamp>,
    generation: u64,
    open_until: Option<Instant>,
    server: Timestamp,
}

/// The effect of a heartbeat on the fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FenceChange {
    /// The fence was open and stays open.
    Open,
    /// It is open again, or for the first time.
    Opened,
    /// It is open again, but meanwhile others took over what this worker held.
    WasDeclaredDead,
}

impl Fence {
    /// The current generation, or `None` while this worker may have been declared dead.
    pub(super) fn generation(&self) -> Option<Generation> {
        let state = self.0.lock();
        state.open_until.filter(|until| Instant::now() < *until).map(|_| Generation(state.generation))
    }

    /// When the PostgreSQL started on which the database was last confirmed. Before that, no server matches it.
    pub(super) fn server(&self) -> Timestamp {
        self.0.lock().server
    }

    pub(super) fn confirm_server(&self, server: Timestamp) {
        self.0.lock().server = server;
    }

    /// Stops claims and requests until the next heartbeat.
    pub(super) fn close(&self) {
        self.0.lock().open_until = None;
    }

    /// Records an acknowledged heartbeat: when it was sent, the counter, and when the counter last started from zero.
    pub(super) fn record_heartbeat(&self, sent: Instant, count: i64, started_at: Timestamp) -> FenceChange {
        let mut state = self.0.lock();
        let was_open = state.open_until.is_some_and(|until| Instant::now() < until);
        let has_restarted = state.started_at.replace(started_at).is_some_and(|known| known != started_at);
        let was_declared_dead = has_restarted || count <= state.count;
        state.count = count;
        state.open_until = Some(sent + PRESUMED_ALIVE);
        if was_declared_dead {
            state.generation += 1;
            return FenceChange::WasDeclaredDead;
        }
        if was_open { FenceChange::Open } else { FenceChange::Opened }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_open_the_fence_and_a_takeover_starts_a_generation() {
        let fence = Fence::default();
        assert_eq!(fence.generation(), None);
        let now = Instant::now();
        assert_eq!(fence.record_heartbeat(now, 1, Timestamp::MIN), FenceChange::Opened);
        let first = fence.generation();
        assert!(first.is_some());
        assert_eq!(fence.record_heartbeat(now, 2, Timestamp::MIN), FenceChange::Open);
        assert_eq!(fence.generation(), first);
        // Acknowledged, but sent too long ago to prove anything.
        let long_ago = now.checked_sub(PRESUMED_ALIVE).unwrap();
        assert_eq!(fence.record_heartbeat(long_ago, 3, Timestamp::MIN), FenceChange::Open);
        assert_eq!(fence.generation(), None);
        // A lost response leaves a gap in the count, which is not a takeover.
        assert_eq!(fence.record_heartbeat(now, 5, Timestamp::MIN), FenceChange::Opened);
        assert_eq!(fence.generation(), first);
        assert_eq!(fence.record_heartbeat(now, 1, Timestamp::MIN), FenceChange::WasDeclaredDead);
        assert!(fence.generation().is_some() && fence.generation() != first);
        assert_eq!(fence.record_heartbeat(now, 2, Timestamp::MAX), FenceChange::WasDeclaredDead);
    }
}
