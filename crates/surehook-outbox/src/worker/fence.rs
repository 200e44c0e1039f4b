//! Fencing: a worker that may have been declared dead neither sends nor claims.
//!
//! Other workers wait at least [`PRESUMED_ALIVE`] after first seeing a heartbeat counter value. A worker is therefore
//! safe for that long after *sending* a heartbeat that was acknowledged. The check needs only the monotonic clock, so
//! it also protects a process that resumes after being suspended.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::Timestamp;

/// The minimum time between two compared reads of a counter.
pub(super) const HELD_FOR_ALIVE: Duration = Duration::from_secs(3);

/// Increases each time this worker is declared dead. Claims from an earlier generation are void.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Life(u64);

#[derive(Debug, Default)]
pub(super) struct Fence(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    count: i64,
    started_at: Option<Timestamp>,
    life: u64,
    open_until: Option<Instant>,
}

/// The effect of a heartbeat on the fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Beaten {
    /// The fence was open and stays open.
    Open,
    /// It is open again, or for the first time.
    Opened,
    /// It is open again, but meanwhile others took over what this worker held.
    WasDeclaredDead,
}

impl Fence {
    /// The current generation, or `None` while this worker may have been declared dead.
    pub(super) fn life(&self) -> Option<Life> {
        let state = self.state();
        state.open_until.filter(|until| Instant::now() < *until).map(|_| Life(state.life))
    }

    /// Records an acknowledged heartbeat: when it was sent, the counter, and when the counter last started from zero.
    pub(super) fn beaten(&self, sent: Instant, count: i64, started_at: Timestamp) -> Beaten {
        let mut state = self.state();
        let was_open = state.open_until.is_some_and(|until| Instant::now() < until);
        let has_restarted = state.started_at.replace(started_at).is_some_and(|known| known != started_at);
        let was_declared_dead = has_restarted || count <= state.count;
        state.count = count;
        state.open_until = Some(sent + HELD_FOR_ALIVE);
        if was_declared_dead {
            state.life += 1;
            return Beaten::WasDeclaredDead;
        }
        if was_open { Beaten::Open } else { Beaten::Opened }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_opens_with_a_beat_lapses_without_and_a_new_life_is_another() {
        let fence = Fence::default();
        assert_eq!(fence.life(), None);
        let now = Instant::now();
        assert_eq!(fence.beaten(now, 1, Timestamp::MIN), Beaten::Opened);
        let first = fence.life();
        assert!(first.is_some());
        assert_eq!(fence.beaten(now, 2, Timestamp::MIN), Beaten::Open);
        assert_eq!(fence.life(), first);
        // Acknowledged, but sent too long ago to prove anything.
        let long_ago = now.checked_sub(HELD_FOR_ALIVE).unwrap();
        assert_eq!(fence.beaten(long_ago, 3, Timestamp::MIN), Beaten::Open);
        assert_eq!(fence.life(), None);
        // A lost response leaves a gap in the count, which is not a takeover.
        assert_eq!(fence.beaten(now, 5, Timestamp::MIN), Beaten::Opened);
        assert_eq!(fence.life(), first);
        assert_eq!(fence.beaten(now, 1, Timestamp::MIN), Beaten::WasDeclaredDead);
        assert!(fence.life().is_some() && fence.life() != first);
        assert_eq!(fence.beaten(now, 2, Timestamp::MAX), Beaten::WasDeclaredDead);
    }
}
