//! Rate limiting for jobs. The due time is stored in the job's row, so the limit applies across processes.

use jiff::{SignedDuration, Timestamp};

/// Unused capacity carries over for this long, so that a slightly late step does not slow the job.
const SAVED_MAX: SignedDuration = SignedDuration::from_secs(1);

/// When the next step is due, after a step that was due at `due` enqueued `items` and finished `now`.
///
/// Any period sees at most `rate` × (its seconds + 1) items, plus those of one step.
pub fn next(due: Timestamp, now: Timestamp, items: i64, rate: i32) -> Timestamp {
    let from = due.max(now.checked_sub(SAVED_MAX).unwrap_or(now));
    let takes_us = items.saturating_mul(1_000_000) / i64::from(rate.max(1));
    from.checked_add(SignedDuration::from_micros(takes_us)).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at_us(us: i64) -> Timestamp {
        Timestamp::from_microsecond(1_800_000_000_000_000 + us).unwrap()
    }

    #[test]
    fn items_are_spaced_evenly_at_the_rate() {
        assert_eq!(next(at_us(0), at_us(0), 1, 10), at_us(100_000));
        assert_eq!(next(at_us(0), at_us(0), 50, 10), at_us(5_000_000));
        assert_eq!(next(at_us(0), at_us(300), 0, 10), at_us(0), "skipped items take no time");
        assert_eq!(
            next(at_us(0), at_us(60_000_000), 1, 10),
            at_us(59_100_000),
            "idle time allows only a one-second burst"
        );
    }

    proptest! {
        #[test]
        fn rate_is_not_exceeded_in_any_interval(
            rate in 1..1000_i32,
            steps in prop::collection::vec((0..2_000_000_i64, 0..5_i64), 1..200),
        ) {
            let mut due = at_us(0);
            let mut now = 0_i64;
            let mut done: Vec<(i64, i64)> = Vec::new();
            for (idle_us, items) in steps {
                // A step runs when it is due, or later.
                now = now.max(due.duration_since(at_us(0)).as_micros() as i64) + idle_us;
                done.push((now, items));
                due = next(due, at_us(now), items, rate);
            }
            for from in 0..done.len() {
                let mut sum = 0;
                for (at, items) in &done[from..] {
                    let seconds = (at - done[from].0) as f64 / 1e6;
                    prop_assert!(sum as f64 <= f64::from(rate) * (seconds + 1.0) + 1.0, "{sum} items within {seconds} s");
                    sum += items;
                }
            }
        }
    }
}
