//! Limits how often a repeated failure is logged.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(60);

/// Logs the first of consecutive failures, then at most one a minute.
#[derive(Debug, Default)]
pub struct LogThrottle {
    failures: u32,
    logged_at: Option<Instant>,
}

impl LogThrottle {
    /// Counts a failure, and returns whether to log it.
    pub fn record_failure(&mut self) -> bool {
        self.failures = self.failures.saturating_add(1);
        self.logged_at.take_if(|at| at.elapsed() > INTERVAL);
        let is_due = self.logged_at.is_none();
        self.logged_at.get_or_insert_with(Instant::now);
        is_due
    }

    /// Starts over, so that the next failure is logged.
    pub fn reset(&mut self) {
        *self = Self::default();
    }

    /// The number of failures since the last reset.
    pub fn failures(&self) -> u32 {
        self.failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_failure_is_logged_only_after_the_interval_or_a_reset() {
        let mut log = LogThrottle::default();
        assert!(log.record_failure() && !log.record_failure());
        log.logged_at = Instant::now().checked_sub(2 * INTERVAL);
        assert!(log.record_failure() && !log.record_failure());
        log.reset();
        assert!(log.record_failure() && log.failures() == 1);
    }
}
