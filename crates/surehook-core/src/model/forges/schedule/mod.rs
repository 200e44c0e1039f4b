//! The schedule of all work on forges and remotes: when it is due, how it backs off, when its failure has lasted, and
//! when it is overdue. Pure: the store adds a wait to the database's time, and writes the same [`Rules`] as SQL.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::remote::{PollError, RemoteProblem};

const MINUTE: Duration = Duration::from_secs(60);
const FIVE_MINUTES: Duration = Duration::from_secs(300);

/// A reported push that has waited this long gets a further attempt, whose failure opens an alert.
pub const PUSH_WAIT_MAX: Duration = MINUTE;
/// While a push waits, the pause between attempts is this part of its wait, within the next two limits.
const PUSH_WAIT_PER_PAUSE: u32 = 3;
const PUSH_PAUSE_MIN: Duration = Duration::from_secs(10);
const PUSH_PAUSE_MAX: Duration = MINUTE;

/// A kind of scheduled work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Lists the repositories of a connection.
    Listing,
    /// Fetches one remote.
    Poll,
    /// Compares the pull requests of a connection. Each of its reads also has this backoff.
    Comparison,
    /// Lists the deliveries of a connection's webhook.
    Recovery,
    /// Requests one missing webhook. A request has failed until the webhook arrives.
    Redelivery,
    /// Reads the statuses of one build. The build's age takes the place of the configured interval.
    StatusRead,
}

/// The limits of one kind of work.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The regular wait is this many configured intervals, within the next two limits.
    pub intervals: u32,
    pub interval_min: Duration,
    pub interval_max: Duration,
    /// The regular wait grows by itself for each this many repositories, which bounds the requests at any size.
    pub repositories_per_interval: Option<u32>,
    /// The wait after a first failure, unless the regular one is shorter.
    pub first_retry_max: Duration,
    /// That wait doubles up to this limit or the regular wait, whichever is longer.
    pub backoff_max: Duration,
    /// The longest wait that a rate limit causes.
    pub rate_limited_wait_max: Duration,
    /// A failure that may be transient has lasted after this time.
    pub alert_after: Duration,
    /// The same for a rejection that has occurred twice in a row.
    pub rejected_alert_after: Duration,
    /// The same as a number of failures in a row, for work whose table does not date the first one.
    pub alert_after_failures: u32,
    /// Work that is later than this is overdue.
    pub overdue_after: Duration,
}

/// The schedule of one item of work, at the start of an attempt.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    rules: Rules,
    /// The regular wait of a small connection.
    interval: Duration,
    /// The consecutive failures before this attempt.
    failures: u32,
}

/// The consecutive failures of one item, including the latest.
#[derive(Clone, Copy, Debug)]
pub struct Streak {
    /// The time since the first.
    pub duration: Duration,
    /// The last two have the same problem, which needs an operator.
    pub is_rejected_again: bool,
}

/// Shortens a backoff by up to half, so that the remotes of one host do not all retry at once.
#[derive(Clone, Copy, Debug)]
pub struct Jitter(u8);

impl Jitter {
    /// Keeps the whole backoff.
    pub const NONE: Self = Self(0);

    pub fn from_random(byte: u8) -> Self {
        Self(byte)
    }

    fn shorten(self, backoff: Duration) -> Duration {
        backoff - backoff / 2 * u32::from(self.0) / u32::from(u8::MAX)
    }
}

impl Work {
    pub fn rules(self) -> Rules {
        let common = Rules {
            intervals: 1,
            interval_min: Duration::ZERO,
            interval_max: Duration::MAX,
            repositories_per_interval: None,
            first_retry_max: Duration::from_secs(15),
            backoff_max: FIVE_MINUTES,
            rate_limited_wait_max: FIVE_MINUTES,
            alert_after: FIVE_MINUTES,
            rejected_alert_after: Duration::ZERO,
            alert_after_failures: 2,
            overdue_after: 15 * MINUTE,
        };
        match self {
            Self::Listing => Rules {
                repositories_per_interval: Some(200),
                // The window of a forge's limit, and a second for rounding.
                rate_limited_wait_max: Duration::from_secs(3601),
                // This leaves time to replace a token that has just been revoked.
                rejected_alert_after: MINUTE,
                overdue_after: FIVE_MINUTES,
                ..common
            },
            Self::Poll => Rules {
                rate_limited_wait_max: 15 * MINUTE,
                rejected_alert_after: MINUTE,
                overdue_after: 2 * MINUTE,
                ..common
            },
            Self::Comparison => Rules {
                // GitHub allows 30 searches a minute.
                interval_min: Duration::from_secs(5),
                interval_max: FIVE_MINUTES,
                first_retry_max: MINUTE,
                ..common
            },
            Self::Recovery => Rules { intervals: 5, interval_max: FIVE_MINUTES, ..common },
            Self::Redelivery => {
                Rules { first_retry_max: MINUTE, backoff_max: Duration::MAX, alert_after_failures: 3, ..common }
            }
            Self::StatusRead => Rules {
                interval_min: Duration::from_secs(5),
                interval_max: 10 * MINUTE,
                backoff_max: MINUTE,
                overdue_after: MINUTE,
                ..common
            },
        }
    }

    /// Whether work that became due this long ago should have been done.
    pub fn is_overdue(self, late_s: i64) -> bool {
        u64::try_from(late_s).is_ok_and(|late_s| late_s > self.rules().overdue_after.as_secs())
    }
}

impl Schedule {
    /// Takes the configured interval, and the stored count of consecutive failures.
    pub fn new(work: Work, interval_s: i32, failures: i32) -> Self {
        let rules = work.rules();
        let configured = Duration::from_secs(interval_s.unsigned_abs().into());
        let interval = (configured * rules.intervals).clamp(rules.interval_min, rules.interval_max);
        Self { rules, interval, failures: failures.unsigned_abs() }
    }

    /// Replaces [`Rules::alert_after`] with a configured time.
    #[must_use]
    pub fn with_alert_after(self, alert_after: Duration) -> Self {
        Self { rules: Rules { alert_after, ..self.rules }, ..self }
    }

    /// The wait after a successful attempt that covered this many repositories.
    pub fn after_success(self, repositories: i32) -> Duration {
        let repositories = repositories.max(1).unsigned_abs();
        let intervals = self.rules.repositories_per_interval.map_or(1, |each| repositories.div_ceil(each));
        self.interval.saturating_mul(intervals)
    }

    /// The wait after a failed call of a forge's API, which may have `requested` a longer one than the backoff.
    pub fn after_refusal(self, error: &PollError, requested: Option<Duration>) -> Duration {
        let backoff = self.after_failure(error, Jitter::NONE).unwrap_or(self.interval);
        backoff.max(requested.unwrap_or_default().min(self.rules.rate_limited_wait_max))
    }

    /// The wait after a failed attempt. `None` keeps the regular schedule.
    pub fn after_failure(self, error: &PollError, jitter: Jitter) -> Option<Duration> {
        let Rules { first_retry_max, backoff_max, rate_limited_wait_max, .. } = self.rules;
        let backoff = if error.is_rate_limited {
            self.doubled(self.interval.clamp(MINUTE, backoff_max) * 2, rate_limited_wait_max)
        } else {
            match error.problem {
                RemoteProblem::Unreachable | RemoteProblem::Rejected => {
                    self.doubled(self.interval.min(first_retry_max), backoff_max)
                }
                // The upstream works, and its other refs are still followed.
                RemoteProblem::RefsMissing => return None,
            }
        };
        Some(jitter.shorten(backoff))
    }

    /// The limit on a backoff, unless the forge has asked for a pause. `push_wait` is the age of the oldest waiting push.
    ///
    /// It depends on time alone, because webhooks cause further attempts, each of which doubles the backoff. An attempt
    /// also falls on the moment at which an alert is due, so that the alert is punctual and has the present cause.
    pub fn backoff_limit(self, streak: Streak, push_wait: Option<Duration>) -> Duration {
        let until = |due: Duration, elapsed: Duration| if elapsed < due { due - elapsed } else { Duration::MAX };
        let mut limit = streak.duration + self.rules.first_retry_max;
        limit = limit.min(until(self.alert_threshold(streak), streak.duration));
        if let Some(waited) = push_wait {
            let pause = (waited / PUSH_WAIT_PER_PAUSE).clamp(PUSH_PAUSE_MIN, PUSH_PAUSE_MAX);
            limit = limit.min(pause).min(until(PUSH_WAIT_MAX, waited));
        }
        limit
    }

    /// Whether these failures call for an alert.
    pub fn has_lasted(self, streak: Streak) -> bool {
        streak.duration >= self.alert_threshold(streak)
    }

    fn alert_threshold(self, streak: Streak) -> Duration {
        let Rules { alert_after, rejected_alert_after, .. } = self.rules;
        if streak.is_rejected_again { alert_after.min(rejected_alert_after) } else { alert_after }
    }

    /// Doubles `first` for each earlier failure, up to `limit` or the interval, whichever is longer.
    fn doubled(self, first: Duration, limit: Duration) -> Duration {
        first.saturating_mul(2_u32.saturating_pow(self.failures)).min(limit.max(self.interval))
    }
}
