//! Decides from a response which requests to hold, and for how long. Pure.

use std::time::Duration;

use http::{HeaderMap, StatusCode, header};
use jiff::Timestamp;
use surehook_outbox::model::retry::parse_retry_after;

/// GitHub asks for at least this long if a response names no time.
const DEFAULT_WAIT: Duration = Duration::from_secs(60);
/// No forge has a longer window, so a later time is an error.
const WAIT_MAX: Duration = Duration::from_secs(3601);
/// A smaller reset value is a number of seconds, as some proxies send it.
const UNIX_TIME_MIN: u64 = 1_000_000_000;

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

/// Whether the request was refused because of a rate limit. GitHub uses 403 both for that and for missing permissions.
pub(super) fn is_refusal(status: StatusCode, headers: &HeaderMap, message: &str) -> bool {
    let names_limit = || ["rate limit", "abuse"].iter().any(|words| message.to_lowercase().contains(words));
    status == StatusCode::TOO_MANY_REQUESTS
        || (status == StatusCode::FORBIDDEN
            && (headers.contains_key(header::RETRY_AFTER) || is_exhausted(headers) || names_limit()))
}

/// The wait after a response. `refusals` counts the consecutive ones up to this one, and `now` is the forge's time.
pub(super) fn wait(headers: &HeaderMap, refusals: u32, now: Option<Timestamp>) -> Option<Duration> {
    let now_s = now.map(Timestamp::as_second);
    let requested = headers.get(header::RETRY_AFTER).filter(|_| refusals > 0);
    let requested = requested.and_then(|value| parse_retry_after(value.as_bytes(), now_s.unwrap_or(i64::MAX)));
    let reset = number(headers, "reset").filter(|_| is_exhausted(headers)).and_then(|reset| {
        let origin = if reset < UNIX_TIME_MIN { 0 } else { now_s?.unsigned_abs() };
        // Both times are rounded down.
        Some(Duration::from_secs(reset.saturating_sub(origin).saturating_add(1)))
    });
    let doubled = refusals.checked_sub(1).map(|repeats| DEFAULT_WAIT.saturating_mul(2_u32.saturating_pow(repeats)));
    requested.max(reset).or(doubled).map(|wait| wait.min(WAIT_MAX))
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
