//! Slows the retries to an endpoint with an owner that has stopped accepting deliveries, often for days. First attempts
//! never wait, because the endpoint may accept other events. Time and jitter are parameters.

use std::time::{Duration, Instant};

/// Retries slow down after this many rejections without a success.
const REJECTIONS_MIN: u32 = 50;
/// The interval between retries is the time since then, divided by this.
const INTERVAL_DIVISOR: u32 = 4;
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The rejections since an endpoint's last success.
#[derive(Debug, Default)]
pub(super) struct RetryPace {
    rejections: u32,
    slow_since: Option<Instant>,
    next_retry_at: Option<Instant>,
}

impl RetryPace {
    pub(super) fn record_rejection(&mut self, now: Instant) {
        self.rejections = self.rejections.saturating_add(1);
        if self.rejections == REJECTIONS_MIN {
            self.slow_since = Some(now);
        }
    }

    pub(super) fn is_slow(&self) -> bool {
        self.slow_since.is_some()
    }

    /// Takes the next turn for a retry, or returns how long to postpone it, up to `delay_max`.
    pub(super) fn take_turn(&mut self, delay_max: Duration, now: Instant, jitter: f64) -> Result<(), Duration> {
        let Some(since) = self.slow_since else { return Ok(()) };
        let slow_for = now.duration_since(since);
        if let Some(at) = self.next_retry_at.filter(|at| *at > now) {
            // Spread out, so that a large backlog is not claimed again at every turn.
            return Err((at - now + slow_for.mul_f64(jitter)).min(delay_max));
        }
        self.next_retry_at = Some(now + (slow_for / INTERVAL_DIVISOR).clamp(INTERVAL_MIN, INTERVAL_MAX).min(delay_max));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retries_in_a_day(delay_max_s: u64) -> usize {
        let start = Instant::now();
        let mut pace = RetryPace::default();
        let mut retries = 0;
        for now in (0..86_400).map(|second| start + Duration::from_secs(second)) {
            if pace.take_turn(Duration::from_secs(delay_max_s), now, 0.0).is_ok() {
                pace.record_rejection(now);
                retries += 1;
            }
        }
        retries
    }

    #[test]
    fn an_endpoint_that_rejects_everything_gets_few_retries() {
        assert!((70..120).contains(&retries_in_a_day(36_000)));
        assert!(retries_in_a_day(30) > 2_800, "a shorter delay wins");
    }
}
