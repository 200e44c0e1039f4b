//! Decides from the heartbeat counters of other workers which of them is dead. Pure.
//!
//! A worker is dead if two reads at least [`PRESUMED_ALIVE`] apart show the same counter, while our own heartbeats kept
//! succeeding on time and on one connection. Whatever interrupts ours may have interrupted the others too, and their
//! connections do not all recover at once. They therefore get a grace period before they are observed again.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use uuid::Uuid;

use super::fence::PRESUMED_ALIVE;
use crate::store::lanes::workers::Heartbeat;

/// A longer gap between our heartbeats indicates a stall of the process, the machine or the database.
const LATE: Duration = Duration::from_secs(2);
/// The grace period after a broken connection, and the longest one after a stall.
const OUTAGE_GRACE: Duration = Duration::from_secs(10);

pub(super) struct Observations {
    counters: HashMap<Uuid, Counter>,
    last_read_at: Instant,
    grace_ends_at: Instant,
}

struct Counter {
    count: i64,
    first_seen_at: Instant,
}

impl Observations {
    pub(super) fn new(now: Instant) -> Self {
        Self { counters: HashMap::new(), last_read_at: now, grace_ends_at: now }
    }

    pub(super) fn after_outage(now: Instant) -> Self {
        Self { grace_ends_at: now + OUTAGE_GRACE, ..Self::new(now) }
    }

    /// Records the counters that were read between `sent` and `now`, and returns a dead worker, if there is one.
    pub(super) fn record(&mut self, others: &[Heartbeat], sent: Instant, now: Instant) -> Option<Heartbeat> {
        let gap = now.duration_since(self.last_read_at);
        self.last_read_at = now;

        // After a late read, the database or this worker was stalled, so the others' silence proves nothing.
        if gap > LATE {
            self.counters.clear();
            // In proportion, so that frequent short stalls do not prevent every takeover.
            self.grace_ends_at = self.grace_ends_at.max(now + gap.min(OUTAGE_GRACE));
        }
        if sent < self.grace_ends_at {
            return None;
        }

        // A counter that has advanced starts over.
        self.counters.retain(|&worker_id, counter| others.contains(&Heartbeat { worker_id, count: counter.count }));
        let mut dead = None;
        for other in others {
            let new = Counter { count: other.count, first_seen_at: now };
            let counter = self.counters.entry(other.worker_id).or_insert(new);
            // `sent` is before the read, so the length of the silence is underestimated.
            if sent.duration_since(counter.first_seen_at) >= PRESUMED_ALIVE {
                dead.get_or_insert(*other);
            }
        }
        dead
    }

    /// Restarts the observation of a worker, so that the other dead ones get their turn before its takeover is retried.
    pub(super) fn forget(&mut self, worker_id: Uuid) {
        self.counters.remove(&worker_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads another worker's counter once a second, except during `stalls`, and returns when it is declared dead.
    fn declared_dead_at(
        create: fn(Instant) -> Observations,
        stalls: &[(u32, u32)],
        count_at: fn(u32) -> u32,
    ) -> Option<u32> {
        let start = Instant::now();
        let mut observations = create(start);
        let mut seconds = (0..100).filter(|second| !stalls.iter().any(|(from, to)| from < second && second < to));
        seconds.find(|&second| {
            let now = start + Duration::from_secs(second.into());
            let other = Heartbeat { worker_id: Uuid::nil(), count: count_at(second).into() };
            observations.record(&[other], now, now).is_some()
        })
    }

    #[test]
    fn a_silent_worker_is_dead_three_seconds_after_the_grace_period() {
        let silent = |_| 1;
        assert_eq!(declared_dead_at(Observations::new, &[], silent), Some(3));
        assert_eq!(declared_dead_at(Observations::new, &[(1, 5)], silent), Some(5 + 4 + 3));
        assert_eq!(declared_dead_at(Observations::new, &[(1, 60)], silent), Some(60 + 10 + 3));
        assert_eq!(declared_dead_at(Observations::after_outage, &[], silent), Some(10 + 3));
        assert_eq!(declared_dead_at(Observations::after_outage, &[(0, 3)], silent), Some(10 + 3));
    }

    #[test]
    fn a_worker_that_recovers_from_a_stall_later_than_this_one_is_alive() {
        let returns_after_20_seconds = |second: u32| second.saturating_sub(20);
        assert_eq!(declared_dead_at(Observations::new, &[(1, 11)], returns_after_20_seconds), None);
    }

    #[test]
    fn frequent_short_stalls_do_not_prevent_a_takeover() {
        let stalls = Vec::from_iter((0..100).step_by(10).map(|from| (from, from + 3)));
        assert_eq!(declared_dead_at(Observations::new, &stalls, |_| 1), Some(9));
    }
}
