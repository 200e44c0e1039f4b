//! Tracks how long a loop has gone without a successful iteration.

use std::time::{Duration, Instant};

/// A loop is reported once its failures span this long.
const SPAN_MIN: Duration = Duration::from_mins(10);
/// A long interval or a suspension of the process must not turn one or two failures into a lasting one.
const FAILURES_MIN: u32 = 3;

/// The failed iterations of a loop since its last success.
#[derive(Debug, Default)]
pub(super) struct FailureRun {
    first_at: Option<Instant>,
    span: Duration,
    failures: u32,
}

impl FailureRun {
    pub(super) fn record(&mut self, has_succeeded: bool, now: Instant) {
        if has_succeeded {
            *self = Self::default();
            return;
        }
        self.span = now - *self.first_at.get_or_insert(now);
        self.failures = self.failures.saturating_add(1);
    }

    pub(super) fn has_lasted(&self) -> bool {
        self.failures >= FAILURES_MIN && self.span >= SPAN_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_last_after_ten_minutes_and_three_iterations() {
        let start = Instant::now();
        for (failed_at_minutes, succeeded_at_minute, expected) in [
            (&[0, 5, 10][..], None, true),
            (&[0, 1, 2, 9], None, false),
            (&[0, 600], None, false),
            (&[0, 5, 10], Some(11), false),
            (&[0, 5, 10, 12, 14], Some(7), false),
        ] {
            let mut results = Vec::from_iter(failed_at_minutes.iter().map(|minute| (*minute, false)));
            results.extend(succeeded_at_minute.map(|minute| (minute, true)));
            results.sort_unstable();
            let mut run = FailureRun::default();
            for (minute, has_succeeded) in &results {
                run.record(*has_succeeded, start + Duration::from_mins(*minute));
            }
            assert_eq!(run.has_lasted(), expected, "{results:?}");
        }
    }
}
