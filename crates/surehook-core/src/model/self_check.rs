//! The steps of the self-check, and what its latest rounds say about this process.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// This many failures in a row open an alert. Rounds that fail are ten seconds apart.
const FAILURES_MIN: u32 = 3;
/// A round that passed longer ago than this proves nothing.
const PASS_AGE_MAX: Duration = Duration::from_secs(90);

/// A step of a round, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Step {
    /// Verifies the storage's id, and creates the internal repository.
    Storage,
    /// Connects to the process's own listener, and checks its certificate.
    Listener,
    /// Pushes a commit through the listener.
    Push,
    /// Reads the ref update, and syncs it to disk.
    Sync,
    /// Waits until no lock blocks a table, or a row that a process needs.
    Locks,
    /// Looks up a token and a repository.
    Authorize,
    /// Finds the master key that the database names.
    Keys,
    /// Writes the event and its delivery.
    Capture,
    /// Claims the delivery, and decrypts its endpoint.
    Claim,
    /// Commits a row durably.
    Commit,
    /// Compares the database's clock, which dates signatures, with the machine's.
    Clock,
    /// Signs the delivery, and verifies it as a receiver would.
    Webhook,
}

/// What a step depends on. Processes that share it share one alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependency {
    Storage,
    Database,
    Machine,
}

impl Step {
    pub fn dependency(self) -> Dependency {
        match self {
            Self::Storage | Self::Push | Self::Sync => Dependency::Storage,
            Self::Locks | Self::Authorize | Self::Capture | Self::Claim | Self::Commit | Self::Clock => {
                Dependency::Database
            }
            Self::Listener | Self::Keys | Self::Webhook => Dependency::Machine,
        }
    }
}

/// The result of a round so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundOutcome {
    Passed,
    /// It passed after its deadline. That prevents an alert, but resolves none.
    PassedLate,
    /// The step failed, or is overdue.
    Failed(Step),
    /// The step failed because the database is unavailable or read-only, which the watchdog reports.
    DatabaseDown(Step),
}

/// The verdict of the latest rounds. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SelfCheckStatus(Arc<Mutex<History>>);

#[derive(Debug, Default)]
struct History {
    /// The time at which the latest round passed, or the step at which it failed.
    latest: Option<Result<Instant, Step>>,
    failures: u32,
}

impl SelfCheckStatus {
    pub fn record(&self, outcome: RoundOutcome, now: Instant) {
        let mut history = self.0.lock();
        let is_failing = history.failures >= FAILURES_MIN;
        match outcome {
            RoundOutcome::PassedLate if is_failing => {}
            RoundOutcome::Passed | RoundOutcome::PassedLate => {
                *history = History { latest: Some(Ok(now)), failures: 0 };
            }
            RoundOutcome::Failed(step) => {
                *history = History { latest: Some(Err(step)), failures: history.failures.saturating_add(1) };
            }
            RoundOutcome::DatabaseDown(step) => {
                let failures = if is_failing { history.failures } else { 0 };
                *history = History { latest: Some(Err(step)), failures };
            }
        }
    }

    /// Whether any round has ended or become overdue.
    pub fn has_result(&self) -> bool {
        self.0.lock().latest.is_some()
    }

    /// Whether rounds have failed for long enough to open an alert.
    pub fn is_failing(&self) -> bool {
        self.0.lock().failures >= FAILURES_MIN
    }

    /// Whether the latest round failed because of the storage.
    pub fn is_storage_suspect(&self) -> bool {
        matches!(self.0.lock().latest, Some(Err(step)) if step.dependency() == Dependency::Storage)
    }

    pub fn is_storage_failing(&self) -> bool {
        self.is_failing() && self.is_storage_suspect()
    }

    /// Why the process is not known to work, if it is not.
    pub fn fault(&self, now: Instant) -> Option<String> {
        match self.0.lock().latest {
            Some(Ok(passed_at)) if now.saturating_duration_since(passed_at) < PASS_AGE_MAX => None,
            Some(Err(step)) => Some(format!("the self-check failed at its {step} step")),
            Some(Ok(_)) | None => Some("the self-check has not passed recently".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RoundOutcome::{DatabaseDown, Failed, Passed, PassedLate};
    use super::*;

    #[test]
    fn only_three_unexplained_failures_in_a_row_are_failing() {
        let disk = Failed(Step::Push);
        let lock = Failed(Step::Capture);
        let outage = DatabaseDown(Step::Authorize);
        // The rounds, and then whether the check and the storage are failing.
        let cases: [(&[RoundOutcome], bool, bool); 9] = [
            (&[disk, disk], false, false),
            (&[disk, disk, disk], true, true),
            (&[lock, lock, lock], true, false),
            (&[disk, disk, Passed, disk, disk], false, false),
            (&[disk, disk, PassedLate, disk, disk], false, false),
            (&[disk, disk, disk, PassedLate], true, true),
            (&[disk, disk, disk, Passed], false, false),
            (&[lock, outage, outage, outage, lock, lock], false, false),
            (&[disk, disk, disk, outage], true, false),
        ];
        for (rounds, is_failing, is_storage_failing) in cases {
            let status = SelfCheckStatus::default();
            rounds.iter().for_each(|outcome| status.record(*outcome, Instant::now()));
            assert_eq!(status.is_failing(), is_failing, "{rounds:?}");
            assert_eq!(status.is_storage_failing(), is_storage_failing, "{rounds:?}");
        }
    }

    #[test]
    fn only_a_recent_pass_is_no_fault() {
        let status = SelfCheckStatus::default();
        let now = Instant::now();
        assert!(status.fault(now).is_some());
        status.record(Passed, now);
        assert_eq!(status.fault(now), None);
        assert!(status.fault(now + PASS_AGE_MAX).is_some());
        status.record(DatabaseDown(Step::Commit), now);
        assert_eq!(status.fault(now).unwrap(), "the self-check failed at its commit step");
    }
}
