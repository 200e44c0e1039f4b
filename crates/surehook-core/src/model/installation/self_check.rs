//! The steps of the self-check, and what its latest rounds say about this process.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// This many failed rounds in a row open an alert, and so does one step that is found hung this often. Both are ten
/// seconds apart.
pub const FAILURES_MIN: u32 = 3;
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
    /// Finds the master key that the database names, in memory and in the key file.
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
    /// It passed after a step had hung. That prevents an alert, but resolves none.
    PassedLate,
    /// A step is still running, and nothing shows that it is blocked.
    Slow,
    /// The step is still running, and is blocked.
    Hung(Step),
    /// The step ended with an error.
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
    /// The step of the running round that is hung, and how often in a row that was found.
    hung: Option<(Step, u32)>,
    /// The step that the alert names. `None` until a failure has lasted.
    failing_step: Option<Step>,
}

impl SelfCheckStatus {
    pub fn record(&self, outcome: RoundOutcome, now: Instant) {
        let mut history = self.0.lock();
        let is_failing = history.failing_step.is_some();
        let hung = history.hung.take();
        // The time that an earlier step took is no evidence against this one.
        let times_hung = |step| match hung {
            Some((hung_step, times)) if hung_step == step => times,
            _ => 0,
        };
        match outcome {
            RoundOutcome::Slow => {}
            RoundOutcome::PassedLate if is_failing => {}
            RoundOutcome::Passed | RoundOutcome::PassedLate => {
                *history = History { latest: Some(Ok(now)), ..History::default() };
            }
            RoundOutcome::Hung(step) => {
                let times = times_hung(step).saturating_add(1);
                history.latest = Some(Err(step));
                history.hung = Some((step, times));
                if times >= FAILURES_MIN {
                    history.failing_step = Some(step);
                }
            }
            RoundOutcome::Failed(step) => {
                history.latest = Some(Err(step));
                history.failures = history.failures.saturating_add(times_hung(step)).saturating_add(1);
                if is_failing || history.failures >= FAILURES_MIN {
                    history.failing_step = Some(step);
                }
            }
            RoundOutcome::DatabaseDown(step) => {
                history.latest = Some(Err(step));
                history.failures = 0;
                if is_failing {
                    history.failing_step = Some(step);
                }
            }
        }
    }

    /// Whether any round has ended or hung.
    pub fn has_result(&self) -> bool {
        self.0.lock().latest.is_some()
    }

    /// Whether rounds have failed for long enough to open an alert.
    pub fn is_failing(&self) -> bool {
        self.failing_step().is_some()
    }

    /// The step that has failed for long enough to open an alert.
    pub fn failing_step(&self) -> Option<Step> {
        self.0.lock().failing_step
    }

    /// Whether the latest round failed because of the storage.
    pub fn is_storage_suspect(&self) -> bool {
        matches!(self.0.lock().latest, Some(Err(step)) if step.dependency() == Dependency::Storage)
    }

    pub fn is_storage_failing(&self) -> bool {
        self.failing_step().is_some_and(|step| step.dependency() == Dependency::Storage)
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
    use super::RoundOutcome::{DatabaseDown, Failed, Hung, Passed, PassedLate, Slow};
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
    fn a_step_is_named_only_for_its_own_hang() {
        use Step::{Commit, Locks, Push, Storage, Sync};
        let cases: [(&[RoundOutcome], Option<Step>); 9] = [
            (&[Slow, Slow, Slow], None),
            (&[Hung(Storage), Hung(Storage), Hung(Storage)], Some(Storage)),
            (&[Hung(Storage), Hung(Storage), Slow, Hung(Storage)], None),
            (&[Hung(Storage), Hung(Push), Hung(Sync)], None),
            (&[Hung(Storage), Hung(Storage), Hung(Locks), Hung(Locks), Hung(Locks)], Some(Locks)),
            (&[Hung(Push), Hung(Push), Failed(Push)], Some(Push)),
            (&[Hung(Push), Hung(Push), Failed(Commit)], None),
            (&[Failed(Commit), Failed(Commit), Hung(Storage)], None),
            (&[Failed(Commit), Failed(Commit), Failed(Commit), Hung(Storage)], Some(Commit)),
        ];
        for (outcomes, expected) in cases {
            let status = SelfCheckStatus::default();
            outcomes.iter().for_each(|outcome| status.record(*outcome, Instant::now()));
            assert_eq!(status.failing_step(), expected, "{outcomes:?}");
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
