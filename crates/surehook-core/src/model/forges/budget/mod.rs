//! The request budget of a forge connection: how often its repositories are swept, and which request may start. Pure.
//!
//! Each request uses up its share of an hour. The shares that the clock has not yet caught up with are the [`Backlog`].
//! A poll starts only while the backlog is below the limit of its [`Priority`], so less urgent polls leave room.
//!
//! Git's requests count too, as they do on gitlab.com, and are estimated from its commands. A sweep polls every
//! repository regardless of the listing, because not every push changes the time of activity there.

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::ForgeKind;

/// The HTTP requests of a poll that finds no change.
pub const CHECK_REQUESTS: u32 = 2;
/// The HTTP requests of a first fetch. Every poll reserves this many, and returns those that it did not need.
pub const FETCH_REQUESTS: u32 = 9;
/// Git does not show `Retry-After`, so its 429 holds the connection for this long.
pub const GIT_REFUSAL_HOLD: Duration = Duration::from_secs(60);
/// A webhook or a failure triggers a listing only below this backlog.
pub const EXTRA_LISTING_BACKLOG_MAX: Duration = Duration::from_secs(460);
/// Requests to the API are slowed down above this backlog, which leaves the rest to the polls of webhooks.
const API_BACKLOG_MAX: Duration = Duration::from_secs(540);
/// A request to the API then waits at most this long, because its caller has a deadline.
const API_WAIT_MAX: Duration = Duration::from_secs(8);
/// The check of existing builds waits above this backlog, so it yields to every poll except a first fetch.
const BUILD_CHECK_BACKLOG_MAX: Duration = Duration::from_secs(380);
/// How long a poll of the sweep may have to wait for the budget on an ordinary day.
const SWEEP_WAIT_S: u32 = 60;
/// The requests an hour for repositories whose pushes a listing cannot show.
const RECHECK_REQUESTS_PER_HOUR: u32 = 1200;
/// Git's backlog shrinks this much faster than the total one, because a forge allows more in a minute than a sixtieth
/// of its hourly limit. On gitlab.com that is 100 requests a minute, which with a full backlog is 100 operations.
pub const GIT_SPEEDUP: f64 = 1.5;
/// The part of the budget that the sweeps and listings of a new connection take from its first fetches.
const OTHER_WORK_SHARE: f64 = 0.3;
/// The open pull requests of a repository are listed at most this often, while the search works.
const PULL_SWEEP_MIN: Duration = Duration::from_secs(600);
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
    /// The cost of sweeping their pull requests.
    pull_sweep_requests_per_hour: u32,
}

/// The progress of the sweep of open pull requests, which finds what the forge's search has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullSweep {
    /// How many repositories have their turn.
    pub repositories: usize,
    /// The time that already counts towards the next turn.
    pub remainder: Duration,
}

impl Allowance {
    fn of(kind: ForgeKind) -> Self {
        match kind {
            // The Free plan of gitlab.com allows 5,000 requests an hour, and 100 Git operations a minute.
            ForgeKind::Gitlab => Self {
                requests_per_hour: 4000,
                small_max: 20,
                sweep_requests_per_hour: 1000,
                pull_sweep_requests_per_hour: 250,
            },
            // Its 5,000 an hour apply only to the API, whose responses say when they are used up.
            ForgeKind::Github => Self {
                requests_per_hour: 18_000,
                small_max: 50,
                sweep_requests_per_hour: 1000,
                pull_sweep_requests_per_hour: 500,
            },
            // It has no limit, so this only protects the server.
            ForgeKind::Gitea => Self {
                requests_per_hour: 72_000,
                small_max: 200,
                sweep_requests_per_hour: 24_000,
                pull_sweep_requests_per_hour: 500,
            },
        }
    }
}

impl Budget {
    pub fn plan(kind: ForgeKind, interval: Interval, repositories: u32) -> Self {
        let Allowance { requests_per_hour, small_max, sweep_requests_per_hour, .. } = Allowance::of(kind);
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

    /// How long this many first fetches take, if the budget is their only limit. They use what is free at once.
    pub fn first_fetches(self, pending: u32, backlog: Backlog) -> Duration {
        if pending == 0 {
            return Duration::ZERO;
        }
        let cost = self.cost(pending.saturating_mul(FETCH_REQUESTS));
        let free = Backlog::limit(Priority::FirstFetch);
        let total = (backlog.total + cost).saturating_sub(free.total);
        let git = (backlog.git + cost.div_f64(GIT_SPEEDUP)).saturating_sub(free.git);
        total.div_f64(1.0 - OTHER_WORK_SHARE).max(git.div_f64(1.0 - OTHER_WORK_SHARE / GIT_SPEEDUP))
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

impl PullSweep {
    /// The turns that have come in `elapsed`. Those of an outage are not made up for.
    pub fn after(elapsed: Duration, kind: ForgeKind, repositories: usize) -> Self {
        let Ok(count @ 1..) = u32::try_from(repositories) else {
            return Self { repositories: 0, remainder: Duration::ZERO };
        };
        let request = Duration::from_secs(HOUR_S.into()) / Allowance::of(kind).pull_sweep_requests_per_hour;
        let turn = request.max(PULL_SWEEP_MIN / count);
        let elapsed = elapsed.min(PULL_SWEEP_MIN);
        let turns = u32::try_from(elapsed.as_nanos() / turn.as_nanos()).unwrap_or(count);
        Self { repositories: turns as usize, remainder: elapsed.saturating_sub(turn * turns) }
    }
}

impl Backlog {
    /// The largest backlog at which a poll may start. The limits add at most a fifth to the requests of an hour.
    fn limit(priority: Priority) -> Self {
        let [total_s, git_s] = match priority {
            Priority::Hook => [720, 54],
            Priority::Changed => [500, 46],
            Priority::Sweep => [420, 38],
            Priority::FirstFetch => [360, 30],
        };
        Self { total: Duration::from_secs(total_s), git: Duration::from_secs(git_s) }
    }

    /// Whether a poll may start.
    pub fn admits(self, priority: Priority) -> bool {
        let limit = Self::limit(priority);
        self.total <= limit.total && self.git <= limit.git
    }

    /// How long the check of existing builds waits before it reads another repository.
    pub fn build_check_wait(self) -> Duration {
        self.total.saturating_sub(BUILD_CHECK_BACKLOG_MAX)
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
