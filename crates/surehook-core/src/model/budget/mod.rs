//! The request budget of a forge connection: how often its repositories are swept, and which request may start. Pure.
//!
//! Each request uses up its share of an hour. The shares that the clock has not yet caught up with are the [`Backlog`].
//! A poll starts only while the backlog is below the limit of its [`Priority`], so less urgent polls leave room.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::forge::ForgeKind;

/// The HTTP requests of a poll that finds no change.
pub const CHECK_REQUESTS: u32 = 2;
/// The HTTP requests of a first fetch. Every poll reserves this many, and returns those that it did not need.
pub const FETCH_REQUESTS: u32 = 9;
/// Git does not show `Retry-After`, so its 429 holds the connection for this long.
pub const GIT_REFUSAL_HOLD: Duration = Duration::from_secs(60);
/// A webhook or a failure triggers a listing only below this backlog.
pub const EXTRA_LISTING_BACKLOG_MAX: Duration = Duration::from_secs(360);
/// Requests to the API are slowed down above this backlog, which leaves the rest to the polls of webhooks.
const API_BACKLOG_MAX: Duration = Duration::from_secs(540);
/// A request to the API then waits at most this long, because its caller has a deadline.
const API_WAIT_MAX: Duration = Duration::from_secs(8);
/// How long a poll of the sweep may have to wait for the budget on an ordinary day.
const SWEEP_WAIT_S: u32 = 60;
/// The requests an hour for repositories whose pushes a listing cannot show.
const RECHECK_REQUESTS_PER_HOUR: u32 = 1200;
const HOUR_S: u32 = 3600;

/// What a connection may request, through the API and Git together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub requests_per_hour: u32,
    /// The time between the regular polls of each repository.
    pub sweep_s: u32,
    /// The sweep is slower than the connection's interval.
    pub is_stretched: bool,
}

/// The time between polls in a connection's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interval {
    /// It becomes longer for many repositories.
    Automatic(u32),
    /// The user chose it, so the budget grows if necessary.
    Chosen(u32),
}

/// Why a repository is polled, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
pub enum Priority {
    Hook,
    /// Its entry in the listing has changed, or its poll has only just failed.
    Changed,
    /// It precedes first fetches because its schedule limits its cost, and they would take everything for hours.
    Sweep,
    FirstFetch,
}

/// How far a connection's requests are ahead of its budget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Of all requests. It keeps them within a forge's hourly limit.
    pub total: Duration,
    /// Of Git's requests. It keeps them within a forge's limit for a minute.
    pub git: Duration,
}

/// The defaults for one kind of forge.
struct Allowance {
    requests_per_hour: u32,
    /// Up to this many repositories keep the default interval.
    small_max: u32,
    /// The cost of sweeping more of them.
    sweep_requests_per_hour: u32,
}

impl Allowance {
    fn of(kind: ForgeKind) -> Self {
        match kind {
            // The Free plan of gitlab.com allows 5,000 requests an hour, and 100 Git operations a minute.
            ForgeKind::Gitlab => Self { requests_per_hour: 4000, small_max: 20, sweep_requests_per_hour: 1000 },
            // Its 5,000 an hour apply only to the API, whose responses say when they are used up.
            ForgeKind::Github => Self { requests_per_hour: 18_000, small_max: 50, sweep_requests_per_hour: 1000 },
            // It has no limit, so this only protects the server.
            ForgeKind::Gitea => Self { requests_per_hour: 72_000, small_max: 200, sweep_requests_per_hour: 24_000 },
        }
    }
}

impl Budget {
    pub fn plan(kind: ForgeKind, interval: Interval, repositories: u32) -> Self {
        let Allowance { requests_per_hour, small_max, sweep_requests_per_hour } = Allowance::of(kind);
        // The requests of one sweep, multiplied by an hour.
        let sweep_cost = repositories.saturating_mul(CHECK_REQUESTS * HOUR_S);
        match interval {
            Interval::Chosen(sweep_s) => {
                // A quarter of the default remains for pushes and the API.
                let needed = sweep_cost.div_ceil(sweep_s.max(1)).saturating_add(requests_per_hour / 4);
                Self { requests_per_hour: requests_per_hour.max(needed), sweep_s, is_stretched: false }
            }
            Interval::Automatic(sweep_s) if repositories <= small_max => {
                Self { requests_per_hour, sweep_s, is_stretched: false }
            }
            Interval::Automatic(interval_s) => {
                // Whole minutes, because each new period moves every repository's turn.
                let sweep_s = sweep_cost.div_ceil(sweep_requests_per_hour).next_multiple_of(60).max(interval_s);
                Self { requests_per_hour, sweep_s, is_stretched: sweep_s > interval_s }
            }
        }
    }

    /// The requests an hour that are safe on this kind of forge. Only a chosen interval needs more.
    pub fn default_requests_per_hour(kind: ForgeKind) -> u32 {
        Allowance::of(kind).requests_per_hour
    }

    /// The share of an hour that these requests use up.
    pub fn cost(self, requests: u32) -> Duration {
        Duration::from_secs(u64::from(requests) * u64::from(HOUR_S)) / self.requests_per_hour.max(1)
    }

    /// How long this many first fetches take, if the budget is their only limit.
    pub fn first_fetches(self, pending: u32) -> Duration {
        self.cost(pending.saturating_mul(FETCH_REQUESTS)) / 3 * 4
    }

    /// The longest wait of a push that neither a webhook nor a listing shows.
    pub fn longest_delay_s(self) -> u32 {
        if self.is_stretched { self.sweep_s + SWEEP_WAIT_S } else { self.sweep_s }
    }

    /// How many repositories whose pushes a listing cannot show are polled after each listing.
    pub fn rechecks(self, listing_interval: Duration) -> u64 {
        let requests = listing_interval.as_secs() * u64::from(RECHECK_REQUESTS_PER_HOUR) / u64::from(HOUR_S);
        if self.is_stretched { requests / u64::from(CHECK_REQUESTS) } else { 0 }
    }
}

impl Backlog {
    /// Whether a poll may start. The limits add at most a fifth to the requests of an hour.
    pub fn admits(self, priority: Priority) -> bool {
        let [total_max_s, git_max_s] = match priority {
            Priority::Hook => [720, 100],
            Priority::Changed => [450, 80],
            Priority::Sweep => [270, 65],
            Priority::FirstFetch => [180, 50],
        };
        self.total <= Duration::from_secs(total_max_s) && self.git <= Duration::from_secs(git_max_s)
    }

    /// How long a request to the API waits before it is sent.
    pub fn api_wait(self) -> Duration {
        self.total.saturating_sub(API_BACKLOG_MAX).min(API_WAIT_MAX)
    }
}

/// For how long after a repository's time of last activity a further push may leave that time unchanged.
pub fn blind_period(kind: ForgeKind) -> Duration {
    match kind {
        // It updates `last_activity_at` at most once an hour.
        ForgeKind::Gitlab => Duration::from_secs(3660),
        ForgeKind::Github | ForgeKind::Gitea => Duration::ZERO,
    }
}
