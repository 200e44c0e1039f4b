//! Decides when a remote is polled, or a forge connection is listed, again. Pure: the store adds the result to the
//! database's time.

use std::time::Duration;

use super::remote::{PollError, RemoteProblem};

const FIRST_RETRY_MAX: Duration = Duration::from_secs(15);
pub const BACKOFF_MAX: Duration = Duration::from_secs(300);
const RATE_LIMITED_WAIT_MIN: Duration = Duration::from_secs(60);
const RATE_LIMITED_BACKOFF_MAX: Duration = Duration::from_secs(900);
/// Each this many repositories add one interval between listings, which bounds the requests per hour at any size.
const REPOSITORIES_PER_INTERVAL: u32 = 200;

/// The schedule of one remote or forge connection, at the start of an attempt.
#[derive(Clone, Copy, Debug)]
pub struct PollSchedule {
    interval: Duration,
    /// The consecutive failures before this attempt.
    failures: u32,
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

impl PollSchedule {
    /// Takes the stored interval and count of consecutive failures.
    pub fn new(interval_s: i32, failures: i32) -> Self {
        Self { interval: Duration::from_secs(interval_s.unsigned_abs().into()), failures: failures.unsigned_abs() }
    }

    /// The wait after a successful listing of this many repositories.
    pub fn after_listing(self, repositories: i32) -> Duration {
        let intervals = repositories.max(1).unsigned_abs().div_ceil(REPOSITORIES_PER_INTERVAL);
        self.interval.saturating_mul(intervals)
    }

    /// The wait after a failed listing. It is never shorter than the forge has `requested`.
    pub fn after_failed_listing(self, error: &PollError, requested: Option<Duration>) -> Duration {
        let backoff = self.after_failure(error, Jitter::NONE).unwrap_or(self.interval);
        backoff.max(requested.unwrap_or_default())
    }

    /// The wait after a failed attempt. `None` keeps the regular schedule.
    pub fn after_failure(self, error: &PollError, jitter: Jitter) -> Option<Duration> {
        let backoff = if error.is_rate_limited {
            let first = self.interval.clamp(RATE_LIMITED_WAIT_MIN, BACKOFF_MAX) * 2;
            self.doubled(first, RATE_LIMITED_BACKOFF_MAX)
        } else {
            match error.problem {
                RemoteProblem::Unreachable | RemoteProblem::Rejected => {
                    self.doubled(self.interval.min(FIRST_RETRY_MAX), BACKOFF_MAX)
                }
                // The upstream works, and its other refs are still followed.
                RemoteProblem::RefsMissing => return None,
            }
        };
        Some(jitter.shorten(backoff))
    }

    /// Doubles `first` for each earlier failure, up to `limit` or the interval, whichever is longer.
    fn doubled(self, first: Duration, limit: Duration) -> Duration {
        first.saturating_mul(2_u32.saturating_pow(self.failures)).min(limit.max(self.interval))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counts of earlier failures that the backoff tables cover.
    const FAILURES: [i32; 5] = [0, 1, 2, 5, i32::MAX];

    fn backoffs_s(error: &PollError, interval_s: i32) -> [u64; 5] {
        FAILURES.map(|failures| {
            PollSchedule::new(interval_s, failures).after_failure(error, Jitter::NONE).unwrap().as_secs()
        })
    }

    fn rate_limited() -> PollError {
        PollError { is_rate_limited: true, ..PollError::unreachable("429") }
    }

    #[test]
    fn backoff_doubles_up_to_five_minutes_or_the_interval() {
        let cases = [(1, [1, 2, 4, 32, 300]), (60, [15, 30, 60, 300, 300]), (3600, [15, 30, 60, 480, 3600])];
        for (interval_s, expected) in cases {
            assert_eq!(backoffs_s(&PollError::unreachable("503"), interval_s), expected, "every {interval_s} s");
            assert_eq!(backoffs_s(&PollError::rejected("401"), interval_s), expected, "every {interval_s} s");
        }
    }

    #[test]
    fn a_rate_limit_waits_from_two_minutes_up_to_fifteen_or_the_interval() {
        let cases =
            [(1, [120, 240, 480, 900, 900]), (100, [200, 400, 800, 900, 900]), (3600, [600, 1200, 2400, 3600, 3600])];
        for (interval_s, expected) in cases {
            assert_eq!(backoffs_s(&rate_limited(), interval_s), expected, "every {interval_s} s");
        }
    }

    #[test]
    fn missing_refs_keep_the_regular_schedule() {
        let error = PollError { problem: RemoteProblem::RefsMissing, ..PollError::unreachable("missing") };
        assert_eq!(PollSchedule::new(60, 8).after_failure(&error, Jitter::from_random(99)), None);
    }

    #[test]
    fn jitter_shortens_a_backoff_by_at_most_half() {
        for (byte, expected_s) in [(0, 120), (51, 108), (170, 80), (255, 60)] {
            let wait = PollSchedule::new(60, 0).after_failure(&rate_limited(), Jitter::from_random(byte));
            assert_eq!(wait, Some(Duration::from_secs(expected_s)), "byte {byte}");
        }
    }

    #[test]
    fn every_200_repositories_add_an_interval_between_listings() {
        for (repositories, expected_s) in [(0, 60), (1, 60), (200, 60), (201, 120), (400, 120), (10_000, 3000)] {
            let wait = PollSchedule::new(60, 3).after_listing(repositories);
            assert_eq!(wait.as_secs(), expected_s, "{repositories} repositories");
        }
    }

    #[test]
    fn a_failed_listing_waits_for_its_backoff_and_as_long_as_the_forge_requests() {
        let cases = [(0, None, 15), (2, None, 60), (2, Some(5), 60), (2, Some(61), 61), (9, Some(3600), 3600)];
        for (failures, requested_s, expected_s) in cases {
            let requested = requested_s.map(Duration::from_secs);
            let wait = PollSchedule::new(60, failures).after_failed_listing(&PollError::unreachable("403"), requested);
            assert_eq!(wait.as_secs(), expected_s, "{failures} failures, {requested:?} requested");
        }
    }
}
