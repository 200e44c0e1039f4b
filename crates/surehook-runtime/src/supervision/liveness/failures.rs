//! Tracks worker loops whose database operations keep failing. Such a loop still runs, so its pulse looks healthy.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::postgres::error::DatabaseError;

/// Shorter runs of failures, such as a deadlock or a reconnect, are not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// A loop whose every attempt has failed for several seconds.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The loop.
    pub name: &'static str,
    /// The server's message and the remedy. Connection errors are not quoted, because they name hosts and files.
    pub cause: String,
    /// Whether the server was reachable, but rejected a statement or returned unusable data.
    pub is_rejection: bool,
    /// The statements succeed, but too late. That usually affects every process at once.
    pub is_slow: bool,
}

type Slot = Mutex<Option<Failure>>;

/// The trackers of one process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures(Arc<Mutex<Vec<Weak<Slot>>>>);

/// Records the results of one loop. Dropping it withdraws its report.
#[derive(Debug)]
pub struct Tracker {
    name: &'static str,
    failing_since: Option<Instant>,
    /// When the server last rejected a statement, in the current run of failures.
    rejected_at: Option<Instant>,
    reports_unusable_data: bool,
    slot: Arc<Slot>,
}

impl Failures {
    pub(crate) fn track(&self, name: &'static str) -> Tracker {
        let slot = Arc::default();
        let mut slots = self.0.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&slot));
        Tracker { name, failing_since: None, rejected_at: None, reports_unusable_data: false, slot }
    }

    pub(crate) fn current(&self) -> Vec<Failure> {
        let mut failures: Vec<Failure> =
            self.0.lock().iter().filter_map(Weak::upgrade).filter_map(|slot| slot.lock().clone()).collect();
        failures.sort_by_key(|failure| failure.name);
        failures.dedup_by_key(|failure| failure.name);
        failures
    }
}

impl Tracker {
    /// Treats [`DatabaseError::Unsuitable`] as a rejection, for a loop that cannot work around it.
    pub fn reporting_unusable_data(self) -> Self {
        Self { reports_unusable_data: true, ..self }
    }

    /// Records a result and passes it on.
    pub fn record<T>(&mut self, result: Result<T, DatabaseError>) -> Result<T, DatabaseError> {
        self.record_work(result, |_| true)
    }

    /// Like [`Self::record`], for an operation that can succeed without writing, such as a claim that skips a locked
    /// lane. Unless `has_written`, a success ends a run of rejections only once they have ceased for a while.
    pub fn record_work<T>(
        &mut self,
        result: Result<T, DatabaseError>,
        has_written: impl FnOnce(&T) -> bool,
    ) -> Result<T, DatabaseError> {
        match &result {
            Ok(value) => self.record_success(has_written(value), Instant::now()),
            Err(error) => self.record_failure(error, Instant::now()),
        }
        result
    }

    /// Counts a statement that took longer than `limit` as a failure.
    pub fn record_delay(&mut self, took: Duration, limit: Duration) {
        let now = Instant::now();
        if took <= limit {
            self.record_success(true, now);
        } else if now - *self.failing_since.get_or_insert(now) >= REPORT_AFTER {
            let (took, limit) = (took.as_secs_f64(), limit.as_secs_f64());
            let cause = format!(
                "deliveries wait, because the database takes {took:.1} s for a statement (the limit is {limit} s)"
            );
            *self.slot.lock() = Some(Failure { name: self.name, cause, is_rejection: false, is_slow: true });
        }
    }

    fn record_success(&mut self, has_written: bool, now: Instant) {
        let is_conclusive = has_written || self.rejected_at.is_none_or(|at| now - at >= REPORT_AFTER);
        if is_conclusive && self.failing_since.take().is_some() {
            self.rejected_at = None;
            *self.slot.lock() = None;
        }
    }

    fn record_failure(&mut self, error: &DatabaseError, now: Instant) {
        let is_connection_error = |state: &str| state.starts_with("08") || state.starts_with("57P");
        let is_rejection = match error {
            DatabaseError::Session(_) => false,
            DatabaseError::Unsuitable(_) => self.reports_unusable_data,
            _ => error.sqlstate().is_some_and(|state| !is_connection_error(state)),
        };
        self.rejected_at = is_rejection.then_some(now);
        if now - *self.failing_since.get_or_insert(now) < REPORT_AFTER {
            return;
        }
        let problem =
            if is_rejection { error.to_string() } else { "no usable database connection; see the log".into() };
        let cause = format!("{problem}. {}", error.remedy().unwrap_or_default()).trim_end().to_owned();
        *self.slot.lock() = Some(Failure { name: self.name, cause, is_rejection, is_slow: false });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the loop is reported after each second, in which it is rejected (`x`), finds nothing (`.`) or writes (`w`).
    fn reports(results: &str) -> String {
        let failures = Failures::default();
        let start = Instant::now();
        let mut tracker = failures.track("claims").reporting_unusable_data();
        let step = |(second, result)| {
            let now = start + Duration::from_secs(second);
            match result {
                'x' => tracker.record_failure(&DatabaseError::Unsuitable("rejected".into()), now),
                _ => tracker.record_success(result == 'w', now),
            }
            if failures.current().is_empty() { '-' } else { 'R' }
        };
        (0..).zip(results.chars()).map(step).collect()
    }

    #[test]
    fn empty_success_does_not_clear_rejections() {
        assert_eq!(reports("x.x.x.x"), "----RRR");
    }

    #[test]
    fn a_write_or_a_pause_ends_a_run_of_rejections() {
        assert_eq!(reports("xxxxwx"), "---R--");
        assert_eq!(reports("xxxx...x"), "---RRR--");
        assert_eq!(reports("x...x...x"), "---------");
    }
}
