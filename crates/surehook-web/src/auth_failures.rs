//! Logs, counts and rate-limits authentication failures on every route.
//!
//! Credentials are always checked first. One misconfigured client therefore cannot lock out others at its address.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, Method, StatusCode};
use parking_lot::Mutex;
use surehook_app::forges::remotes::hook::HOOK_PATH;
use surehook_core::listener::Peer;
use surehook_core::telemetry::metrics::Metrics;
use surehook_outbox::model::ranges::AddressRanges;

use super::api::{self, Problem};

const WINDOW: Duration = Duration::from_secs(60);
/// Further clients in a window share one count, which bounds both memory and the log.
const CLIENTS_MAX: usize = 1024;
const LOGGED_PER_CLIENT_MAX: u32 = 10;

pub struct FailureLimiter {
    /// Per client and window; 0 for no limit.
    failures_max: u32,
    trusted_proxies: AddressRanges,
    window: Mutex<Window>,
}

struct Window {
    ends: Instant,
    failures: HashMap<Option<IpAddr>, u32>,
}

impl FailureLimiter {
    pub fn new(failures_max: u32, trusted_proxies: AddressRanges) -> Self {
        let window = Mutex::new(Window { ends: Instant::now(), failures: HashMap::new() });
        Self { failures_max, trusted_proxies, window }
    }

    pub fn guard(self, routes: Router, metrics: Metrics) -> Router {
        routes.layer(middleware::from_fn_with_state(Arc::new((self, metrics)), observe))
    }

    /// The nearest hop that is not a trusted proxy. Anything before it in the header could be forged.
    fn client(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all("x-forwarded-for").iter();
        let mut hops = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        let mut client = peer;
        while self.trusted_proxies.contains(client)
            && let Some(hop) = hops.next_back()
            && let Ok(address) = String::from_utf8_lossy(hop).trim().parse::<IpAddr>()
        {
            client = address.to_canonical();
        }
        client
    }

    /// Returns the client's failures in the current window, and the time until the next window.
    fn record(&self, client: IpAddr, now: Instant) -> (u32, Duration) {
        let mut window = self.window.lock();
        let Window { ends, failures } = &mut *window;
        if now >= *ends {
            *ends = now + WINDOW;
            failures.clear();
        }
        let key = Some(network(client));
        let has_room = failures.len() < CLIENTS_MAX || failures.contains_key(&key);
        let count = failures.entry(key.filter(|_| has_room)).or_default();
        *count = count.saturating_add(1);
        (*count, *ends - now)
    }
}

async fn observe(
    State(state): State<Arc<(FailureLimiter, Metrics)>>,
    Extension(Peer(peer)): Extension<Peer>,
    request: Request,
    next: Next,
) -> Response {
    let (limiter, metrics) = &*state;
    let attempt = is_attempt(&request).then(|| (limiter.client(peer, request.headers()), request.uri().clone()));
    let response = next.run(request).await;
    let Some((client, uri)) = attempt.filter(|_| response.status() == StatusCode::UNAUTHORIZED) else {
        return response;
    };
    metrics.observe_auth_failure();
    let (failures, remaining) = limiter.record(client, Instant::now());
    // The user name and the query are not logged, because people put tokens there by mistake.
    if failures <= LOGGED_PER_CLIENT_MAX {
        tracing::warn!(%client, path = format!("{:.200}", uri.path()), "authentication failed");
    } else if failures == LOGGED_PER_CLIENT_MAX + 1 {
        tracing::warn!(%client, "not logging further authentication failures of this client for up to a minute");
    }
    let is_limited = limiter.failures_max > 0 && failures > limiter.failures_max;
    if is_limited { too_many(response, uri.path(), remaining) } else { response }
}

/// Git begins without a password, and needs the 401 before it sends one.
fn is_attempt(request: &Request) -> bool {
    let path = request.uri().path();
    super::git::has_password(request.headers())
        || (request.method() == Method::POST && (path == "/-/sign-in" || path.starts_with(HOOK_PATH)))
}

/// Turns a 401 into a 429. Text and HTML bodies already explain the failure, but a problem document repeats the status.
fn too_many(mut response: Response, path: &str, remaining: Duration) -> Response {
    if path.starts_with(api::PREFIX) || path.starts_with(HOOK_PATH) {
        let detail = "The credentials are invalid, and this address has failed to authenticate too often.";
        response = Problem::new(StatusCode::TOO_MANY_REQUESTS, detail).into_response();
    }
    *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
    response.headers_mut().remove(WWW_AUTHENTICATE);
    response.headers_mut().insert(RETRY_AFTER, (remaining.as_secs() + 1).into());
    response
}

/// One IPv6 host usually controls a whole /64.
fn network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn counts_are_per_network_bounded_and_reset() {
        let limiter = FailureLimiter::new(5, AddressRanges::default());
        let now = Instant::now();
        assert_eq!(limiter.record(ip("2001:db8::1"), now), (1, WINDOW));
        for number in 0..5_000_u32 {
            limiter.record(number.to_be_bytes().into(), now);
        }
        assert_eq!(limiter.window.lock().failures.len(), CLIENTS_MAX + 1);
        assert_eq!(limiter.record(ip("2001:db8::2"), now).0, 2);
        assert_eq!(limiter.record(ip("2001:db8::2"), now + WINDOW).0, 1);
    }

    #[test]
    fn only_trusted_proxies_identify_the_client() {
        let limiter = FailureLimiter::new(5, AddressRanges::parse(&["10.0.0.0/8"]).unwrap());
        for (peer, forwarded, client) in [
            ("192.0.2.1", "192.0.2.2", "192.0.2.1"),
            ("10.0.0.1", "192.0.2.9, 192.0.2.2, 10.0.0.2", "192.0.2.2"),
            ("10.0.0.1", "192.0.2.9, unknown", "10.0.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("x-forwarded-for", forwarded.parse().unwrap());
            assert_eq!(limiter.client(ip(peer), &headers), ip(client));
        }
    }
}
