//! The pause between two batches of the fan-out.
//!
//! Starting the statements of a batch costs as much as about 12 events, so fewer batches leave more of a saturated
//! database to the producers. On a database with time to spare, a pause only delays events.
//!
//! The *load* tells the two apart: the number of events that arrive while one batch runs. The size of a batch does not,
//! because a pause makes the next batch large. For example, a batch takes 10 ms for the 18 events of a 30 ms cycle.
//! Its load is 6, so the next one starts at once.

use std::time::Duration;

use crate::store::publishing::staged::{BATCH_KEYS_MAX, Batch, BatchOutcome};

/// The highest load without a pause. Each further multiple of it adds a pause as long as the batch.
const LOAD_WITHOUT_PAUSE: f64 = 8.0;
/// The longest pause, in durations of its batch.
const PAUSE_FACTOR_MAX: f64 = 3.0;
/// A pause exceeds the previous one by at most this much, so that a brief stall adds little delay.
const GROWTH_MAX: Duration = Duration::from_millis(4);
/// A pause that fills the next batch ends at most this long after the start of the last. A larger batch would have
/// more lanes than the worker offers to claim.
const INTERVAL_MAX: Duration = Duration::from_millis(30);
/// The longest pause between two batches of a backlog.
const BACKLOG_PAUSE_MAX: Duration = Duration::from_millis(100);
/// The limit of a pause that only leaves lanes unlocked, outside a backlog.
const UNLOCKED_MAX: Duration = Duration::from_millis(8);
/// The resolution of the timer.
const TICK: Duration = Duration::from_millis(1);

/// The durations of the last wait and the last two batches.
#[derive(Default)]
pub(super) struct Pacing {
    pub(super) waited: Duration,
    took: Duration,
    took_before: Duration,
}

impl Pacing {
    pub(super) fn record_batch(&mut self, took: Duration) {
        self.took_before = self.took;
        self.took = took;
    }

    /// How long a batch takes. A single slow one, as after a slow disk flush, does not count.
    pub(super) fn batch_time(&self) -> Duration {
        self.took.min(self.took_before)
    }

    /// The pause after a batch with events, while polling.
    pub(super) fn pause_after(&self, batch: &Batch) -> Duration {
        if batch.outcome == BatchOutcome::More {
            return self.pause_in_backlog(batch);
        }

        // A batch locks its lanes, and the claim loop needs those that the batch has not claimed.
        let unlocked = if batch.has_unclaimed { self.batch_time() / 4 } else { Duration::ZERO };
        self.pause_to_fill(batch).max(unlocked.min(UNLOCKED_MAX))
    }

    fn pause_to_fill(&self, batch: &Batch) -> Duration {
        let cycle = (self.waited + self.took).max(TICK);
        let load = f64::from(batch.events) * self.batch_time().div_duration_f64(cycle);
        let factor = (load / LOAD_WITHOUT_PAUSE - 1.0).clamp(0.0, PAUSE_FACTOR_MAX);

        let limit = INTERVAL_MAX.saturating_sub(self.batch_time()).min(self.waited + GROWTH_MAX);
        self.batch_time().mul_f64(factor).min(limit)
    }

    /// The next batch is already full, so this only lets claims and the recorder have the lanes.
    fn pause_in_backlog(&self, batch: &Batch) -> Duration {
        // The next batch has other keys, or else spends a good part of its time on reading events before it locks their lanes.
        if batch.events >= BATCH_KEYS_MAX {
            return TICK;
        }
        (self.batch_time() / 4).clamp(TICK, BACKLOG_PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs batches on a database that needs 4 ms for each, and `event_us` for each event. Returns the last pause.
    fn run(pacing: &mut Pacing, batches: usize, events_per_s: u128, event_us: u64) -> Duration {
        for _ in 0..batches {
            let events = ((pacing.waited + pacing.took).as_micros() * events_per_s).div_ceil(1_000_000);
            let mut batch = Batch::empty(BatchOutcome::Done);
            batch.events = events.try_into().unwrap();

            pacing.record_batch(Duration::from_micros(4_000 + event_us * u64::try_from(events).unwrap()));
            pacing.waited = pacing.pause_after(&batch);
        }
        pacing.waited
    }

    #[test]
    fn pauses_grow_during_saturation_and_end_with_it() {
        let mut pacing = Pacing::default();
        assert_eq!(run(&mut pacing, 50, 600, 300), Duration::ZERO);

        assert!(run(&mut pacing, 2, 1_500, 400) <= Duration::from_millis(8));
        let interval = run(&mut pacing, 50, 1_500, 400) + pacing.took;
        assert!((27..=33).contains(&interval.as_millis()), "{interval:?}");

        assert_eq!(run(&mut pacing, 5, 600, 300), Duration::ZERO);
    }

    #[test]
    fn a_batch_leaves_time_to_claim_its_unclaimed_lanes() {
        let took = Duration::from_millis(8);
        let pacing = Pacing { waited: Duration::ZERO, took, took_before: took };
        for (outcome, events, pause_ms) in
            [(BatchOutcome::Done, 2, 2), (BatchOutcome::More, 2, 2), (BatchOutcome::More, BATCH_KEYS_MAX, 1)]
        {
            let mut batch = Batch::empty(outcome);
            batch.events = events;
            batch.has_unclaimed = true;
            assert_eq!(pacing.pause_after(&batch).as_millis(), pause_ms, "{outcome:?} with {events} events");
        }
    }
}
