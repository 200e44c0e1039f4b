//! The settings of a followed repository, the ways in which a poll fails, and the retry policy. Pure.

mod location;

use std::time::Duration;

pub use self::location::{RemoteUrl, Transport};

/// The error of a poll that cannot lock its mirror. Another server then takes the repository.
pub const MIRROR_LOCKED: &str = "the mirror is in use by another fetch, a backup or maintenance";

const FIRST_RETRY_MAX: Duration = Duration::from_secs(15);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
const RATE_LIMITED_WAIT_MIN: Duration = Duration::from_secs(60);
const RATE_LIMITED_BACKOFF_MAX: Duration = Duration::from_secs(900);

/// The settings of a remote, except for its secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSettings {
    pub url: RemoteUrl,
    pub username: Option<String>,
    pub known_hosts: Option<String>,
    pub ca_certificates: Option<String>,
    pub allow_private: bool,
    pub interval_s: i32,
    pub paused: bool,
}

/// The class of a failed poll. Each has its own alert kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RemoteProblem {
    /// A failure that may be transient.
    Unreachable,
    /// The credentials, URL, address, host key or certificate are not accepted.
    Rejected,
    /// So many refs are missing upstream that an operator must confirm their deletion.
    RefsMissing,
}

impl RemoteProblem {
    pub const ALL: [Self; 3] = [Self::Unreachable, Self::Rejected, Self::RefsMissing];

    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub fn alert_kind(self) -> &'static str {
        match self {
            Self::Unreachable => "remote_unreachable",
            Self::Rejected => "remote_rejected",
            Self::RefsMissing => "remote_refs_missing",
        }
    }

    /// The longest wait after this many consecutive failures, before jitter. `None` keeps the regular schedule.
    fn backoff(self, interval: Duration, failures: u32) -> Option<Duration> {
        let doubled = interval.min(FIRST_RETRY_MAX).saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)));
        (self != Self::RefsMissing).then(|| doubled.min(interval.max(BACKOFF_MAX)))
    }
}

/// A failed poll. The message contains no credentials.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct PollError {
    pub problem: RemoteProblem,
    pub message: String,
    /// The upstream has asked for fewer requests.
    pub is_rate_limited: bool,
}

impl PollError {
    pub fn unreachable(message: impl Into<String>) -> Self {
        Self { problem: RemoteProblem::Unreachable, message: message.into(), is_rate_limited: false }
    }

    pub fn rejected(message: impl Into<String>) -> Self {
        Self { problem: RemoteProblem::Rejected, ..Self::unreachable(message) }
    }

    /// The longest wait after this many consecutive failures. Jitter can halve it. `None` keeps the regular schedule.
    pub fn backoff(&self, interval: Duration, failures: u32) -> Option<Duration> {
        if !self.is_rate_limited {
            return self.problem.backoff(interval, failures);
        }
        let doubled = interval.clamp(RATE_LIMITED_WAIT_MIN, BACKOFF_MAX).saturating_mul(2_u32.saturating_pow(failures));
        Some(doubled.min(interval.max(RATE_LIMITED_BACKOFF_MAX)))
    }

    /// A failure on this side, such as a full disk.
    pub fn local(error: impl std::error::Error + 'static) -> Self {
        Self::unreachable(format!("cannot update the mirror: {}", surehook_outbox::error_chain(&error)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_five_minutes_or_the_interval() {
        let waits = |interval_s| {
            [1, 2, 3, 6, u32::MAX].map(|failures| {
                RemoteProblem::Unreachable.backoff(Duration::from_secs(interval_s), failures).unwrap().as_secs()
            })
        };
        assert_eq!(waits(1), [1, 2, 4, 32, 300]);
        assert_eq!(waits(60), [15, 30, 60, 300, 300]);
        assert_eq!(waits(3600), [15, 30, 60, 480, 3600]);
        assert_eq!(RemoteProblem::RefsMissing.backoff(Duration::from_secs(60), 9), None);
    }
}
