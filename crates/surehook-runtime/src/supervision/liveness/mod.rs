//! Tracks when each loop of a process last made progress, because a loop that hangs cannot report it.

mod failures;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::failures::Failure;
use self::failures::Failures;
pub use self::failures::Tracker;

/// The liveness of all loops of a process. Clones share it.
#[derive(Clone, Debug)]
pub struct Liveness {
    since: Instant,
    loops: Arc<Mutex<Vec<LoopLiveness>>>,
    failures: Failures,
}

/// The liveness of one loop. Clones share it, so a restarted loop can keep using it.
#[derive(Clone, Debug)]
pub struct LoopLiveness {
    name: &'static str,
    since: Instant,
    /// Milliseconds after `since`, or [`IDLE`] while the loop waits for work.
    at_ms: Arc<AtomicU64>,
}

const IDLE: u64 = u64::MAX;

/// The time since a loop last made progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Age {
    /// The loop.
    pub name: &'static str,
    /// Zero while the loop is idle.
    pub age: Duration,
}

impl Default for Liveness {
    fn default() -> Self {
        Self { since: Instant::now(), loops: Arc::default(), failures: Failures::default() }
    }
}

impl Liveness {
    /// Registers a loop, which is idle until its first beat. Among loops with the same name, the slowest is reported.
    pub fn of(&self, name: &'static str) -> LoopLiveness {
        let beat = LoopLiveness { name, since: self.since, at_ms: Arc::new(AtomicU64::new(IDLE)) };
        self.loops.lock().push(beat.clone());
        beat
    }

    /// Every loop, in the order of their names.
    pub fn ages(&self) -> Vec<Age> {
        let mut ages: Vec<Age> = self.loops.lock().iter().map(LoopLiveness::age).collect();
        ages.sort_by_key(|age| (age.name, std::cmp::Reverse(age.age)));
        ages.dedup_by_key(|age| age.name);
        ages
    }

    /// The worker loops whose database operations keep failing. While there is one, the worker is not delivering.
    pub fn failures(&self) -> Vec<Failure> {
        self.failures.current()
    }

    /// Reports the database errors of the loop `name`, until the tracker is dropped.
    pub fn track_failures(&self, name: &'static str) -> Tracker {
        self.failures.track(name)
    }
}

impl LoopLiveness {
    /// Records progress. The loop is expected to call this or [`Self::mark_idle`] again soon.
    pub fn beat(&self) {
        let ms = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(IDLE - 1);
        self.at_ms.store(ms, Ordering::Relaxed);
    }

    /// Marks the loop as waiting indefinitely, or as finished normally.
    pub fn mark_idle(&self) {
        self.at_ms.store(IDLE, Ordering::Relaxed);
    }

    /// The time since a loop last made progress.
    pub fn age(&self) -> Age {
        let age = match self.at_ms.load(Ordering::Relaxed) {
            IDLE => Duration::ZERO,
            ms => self.since.elapsed().saturating_sub(Duration::from_millis(ms)),
        };
        Age { name: self.name, age }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slowest_of_loops_with_the_same_name_is_reported() {
        let liveness = Liveness {
            since: Instant::now().checked_sub(Duration::from_secs(60)).unwrap(),
            loops: Arc::default(),
            failures: Failures::default(),
        };
        let slow = liveness.of("claims");
        let fast = liveness.of("claims");
        let idle = liveness.of("recorder");
        slow.at_ms.store(0, Ordering::Relaxed);
        fast.beat();
        let ages = liveness.ages();
        assert_eq!(ages.iter().map(|age| age.name).collect::<Vec<_>>(), ["claims", "recorder"]);
        assert!(ages[0].age >= Duration::from_secs(60), "{ages:?}");
        assert_eq!(ages[1].age, Duration::ZERO);
        slow.mark_idle();
        idle.beat();
        assert!(liveness.ages().iter().all(|age| age.age < Duration::from_secs(30)));
    }
}
