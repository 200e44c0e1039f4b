//! Decides from a response which requests to hold, and for how long. Pure.

use std::time::{Duration, Instant};

use http::{HeaderMap, StatusCode, header};
use jiff::Timestamp;
use surehook_outbox::model::retry::parse_retry_after;

/// GitHub asks for at least this long if a response names no time.
const DEFAULT_WAIT: Duration = Duration::from_secs(60);
/// No forge has a longer window, so a later time is an error.
const WAIT_MAX: Duration = Duration::from_secs(3601);
/// A smaller reset value is a number of seconds, as some proxies send it.
const UNIX_TIME_MIN: u64 = 1_000_000_000;
/// Work that can wait leaves one in this many requests of the limit, which all of an account's tools share.
const RESERVE_DIVISOR: u64 = 5;
/// It stops this much earlier, because a response does not count the other requests in flight.
const IN_FLIGHT_MAX: u64 = 8;

/// The routes that share a rate limit. GitHub limits each group by itself, and the other forges have only `General`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Allowance {
    General,
    Search,
    /// The routes that take an app's JWT instead of a token.
    App,
}

impl Allowance {
    pub(super) fn of(route: &str) -> Self {
        match Vec::from_iter(route.split('/').skip(1))[..] {
            ["search", ..] => Self::Search,
            ["app", ..] | ["orgs" | "users", _, "installation"] => Self::App,
            _ => Self::General,
        }
    }
}

/// What the responses have said about one [`Allowance`].
#[derive(Default)]
pub(super) struct Limit {
    /// No request is sent before this time.
    held_until: Option<Instant>,
    /// Only the reserve is left before this time.
    reserved_until: Option<Instant>,
    /// The consecutive holds that a refusal has started.
    refusals: u32,
}

impl Limit {
    /// Records a response that has arrived at `now`. `date` is the forge's time.
    pub(super) fn observe(&mut self, headers: &HeaderMap, is_refusal: bool, date: Option<Timestamp>, now: Instant) {
        // A response during a hold is to a request from before it, so it does not show whether the hold was too short.
        if self.held_until.is_none_or(|until| until <= now) {
            self.refusals = if is_refusal { self.refusals.saturating_add(1) } else { 0 };
        }

        let refusals = if is_refusal { self.refusals.max(1) } else { 0 };
        self.held_until = self.held_until.max(wait(headers, refusals, date).map(|wait| now + wait));

        if let Some(limit) = number(headers, "limit")
            && let Some(remaining) = number(headers, "remaining")
        {
            let reserve = limit / RESERVE_DIVISOR;
            let is_reached = remaining <= reserve + IN_FLIGHT_MAX.min(reserve);
            let wait = time_to_reset(headers, date).unwrap_or(DEFAULT_WAIT).min(WAIT_MAX);
            self.reserved_until = is_reached.then(|| now + wait);
        }
    }

    /// `None` if a request may be sent.
    pub(super) fn remaining_wait(&self, keeps_reserve: bool, now: Instant) -> Option<Duration> {
        let until = if keeps_reserve { self.held_until.max(self.reserved_until) } else { self.held_until };
        until?.checked_duration_since(now)
    }
}

/// Whether the request was refused because of a rate limit. GitHub uses 403 both for that and for missing permissions.
pub(super) fn is_refusal(status: StatusCode, headers: &HeaderMap, message: &str) -> bool {
    let names_limit = || ["rate limit", "abuse"].iter().any(|words| message.to_lowercase().contains(words));
    status == StatusCode::TOO_MANY_REQUESTS
        || (status == StatusCode::FORBIDDEN
            && (headers.contains_key(header::RETRY_AFTER) || is_exhausted(headers) || names_limit()))
}

/// The wait after a response. `refusals` counts the consecutive ones up to this one, and `now` is the forge's time.
fn wait(headers: &HeaderMap, refusals: u32, now: Option<Timestamp>) -> Option<Duration> {
    let now_s = now.map(Timestamp::as_second);
    let requested = headers.get(header::RETRY_AFTER).filter(|_| refusals > 0);
    let requested = requested.and_then(|value| parse_retry_after(value.as_bytes(), now_s.unwrap_or(i64::MAX)));
    let reset = time_to_reset(headers, now).filter(|_| is_exhausted(headers));
    let doubled = refusals.checked_sub(1).map(|repeats| DEFAULT_WAIT.saturating_mul(2_u32.saturating_pow(repeats)));
    requested.max(reset).or(doubled).map(|wait| wait.min(WAIT_MAX))
}

fn time_to_reset(headers: &HeaderMap, now: Option<Timestamp>) -> Option<Duration> {
    let reset = number(headers, "reset")?;
    let origin = if reset < UNIX_TIME_MIN { 0 } else { now?.as_second().unsigned_abs() };
    // Both times are rounded down.
    Some(Duration::from_secs(reset.saturating_sub(origin).saturating_add(1)))
}

fn is_exhausted(headers: &HeaderMap) -> bool {
    number(headers, "remaining") == Some(0)
}

/// Reads GitHub's or GitLab's spelling of a header.
fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    let value = ["x-ratelimit", "ratelimit"].iter().find_map(|prefix| headers.get(format!("{prefix}-{name}")))?;
    value.to_str().ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_after_the_hold_doubles_it() {
        let start = Instant::now();
        let mut limit = Limit::default();
        for (at_s, is_refusal, expected_s) in [
            (0, true, Some(60)),
            (0, true, Some(60)),
            (1, true, Some(60)),
            (2, false, Some(59)),
            (62, true, Some(120)),
            (62, true, Some(120)),
            (183, false, None),
            (184, true, Some(60)),
        ] {
            let now = start + Duration::from_secs(at_s);
            limit.observe(&HeaderMap::new(), is_refusal, None, now);
            assert_eq!(limit.remaining_wait(false, now).map(|wait| wait.as_secs()), expected_s, "at {at_s} s");
        }
    }

    #[test]
    fn the_wait_follows_the_headers_or_doubles() {
        let now = Timestamp::from_second(2_000_000_000).ok();
        let exhausted = [("x-ratelimit-remaining", "0"), ("x-ratelimit-reset", "2000000100")];
        for (headers, refusals, expected_s) in [
            (&[("x-ratelimit-remaining", "1"), ("x-ratelimit-reset", "2000000100")][..], 0, None),
            (&exhausted[..], 0, Some(101)),
            (&[exhausted[0], exhausted[1], ("retry-after", "5")][..], 1, Some(101)),
            (&[("ratelimit-remaining", "0"), ("ratelimit-reset", "30")][..], 1, Some(31)),
            (&[("retry-after", "Wed, 18 May 2033 03:33:27 GMT")][..], 1, Some(7)),
            (&[("ratelimit-remaining", "0"), ("ratelimit-reset", "999999")][..], 1, Some(3601)),
            (&[("retry-after", "soon")][..], 1, Some(60)),
            (&[][..], 3, Some(240)),
        ] {
            let map: HeaderMap =
                headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(wait(&map, refusals, now).map(|wait| wait.as_secs()), expected_s, "{headers:?}");
        }
    }
}
