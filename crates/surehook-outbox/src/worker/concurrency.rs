//! The adaptive concurrency limit and circuit breaker of one endpoint. Time is a parameter.
//!
//! The limit starts low and doubles with each round trip while latency stays flat. A transient failure halves it.
//! Sustained failure opens the circuit, which allows only occasional probes. The first response closes it with a limit
//! of one, and the backlog drains at a rate that rises every second. This slow start protects the recovering receiver
//! and the worker's own machine.
//!
//! Failures among successes suggest a lossy network rather than overload. They reduce the limit no further than its
//! initial value, and at most once per duration of the failed request.
//!
//! An endpoint with an owner is often dead for days, so its probes become rarer.

use std::time::{Duration, Instant};

use crate::model::waiting::FRESH_ATTEMPT_AFTER;

/// This many consecutive failures, and no success for [`DEAD_FOR`], open the circuit.
const FAILURES_MIN: u32 = 5;
/// See [`FAILURES_MIN`]. It is at least twice the duration of the failed request, because nothing can succeed while lost
/// requests fill the limit. Only their retries show whether the endpoint is dead.
const DEAD_FOR: Duration = Duration::from_secs(15);
/// This many consecutive failures open the circuit immediately, which even 50% loss does not cause. A busy response
/// triggers it only at an endpoint with an owner, because the receiver is reachable.
const FAILURES_MAX: u32 = 50;
/// The first and the longest delay between probes.
const PROBE_WAIT: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// At an endpoint with an owner, the longest delay grows to the time that the circuit has been open, divided by this.
const OWNED_PROBE_DIVISOR: u32 = 4;
/// The limit of that growth.
const OWNED_PROBE_WAIT_MAX: Duration = Duration::from_secs(3600);
/// The initial rate of a slow start, which is added again every second.
const SLOW_START_PER_S: u32 = 500;
/// The duration of a slow start.
const SLOW_START_FOR: Duration = Duration::from_secs(60);
/// Latency counts as flat up to this multiple of the recent minimum.
const SLOWER_THAN: u32 = 2;
/// Latency below this always counts as flat, because local delays dominate it.
const FAST_ENOUGH: Duration = Duration::from_millis(10);
/// The minimum latency is measured again after this long.
const FASTEST_FOR: Duration = Duration::from_secs(10);

/// The result of a request, as evidence of the receiver's capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Feedback {
    /// A success with this latency.
    Success(Duration),
    /// A rejection, which shows that the receiver is reachable.
    Rejection,
    /// The receiver or a gateway reported overload or unavailability after this long.
    Busy(Duration),
    /// No response within this time.
    NoResponse(Duration),
}

/// The state of the circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Circuit {
    /// Requests are sent up to the limit.
    Closed,
    /// Only probes are sent.
    Open {
        /// When it opened.
        since: Instant,
        /// When the next probe is due.
        probe_at: Instant,
        /// The current delay between probes.
        wait: Duration,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Concurrency {
    limit: usize,
    start: usize,
    circuit: Circuit,
    consecutive_failures: u32,
    /// The longest delay between attempts, if the endpoint has an owner.
    owned_delay_max: Option<Duration>,
    /// When the first of the consecutive failures began.
    failing_since: Instant,
    /// When the circuit last closed.
    closed_at: Option<Instant>,
    last_success: Instant,
    halved_at: Option<Instant>,
    /// The recent minimum latency, and when its measurement began.
    fastest: Option<(Duration, Instant)>,
}

impl Concurrency {
    /// Starts with a limit of `start` requests.
    pub(super) fn new(start: usize, now: Instant) -> Self {
        Self {
            limit: start.max(1),
            start: start.max(1),
            circuit: Circuit::Closed,
            consecutive_failures: 0,
            owned_delay_max: None,
            failing_since: now,
            closed_at: None,
            last_success: now,
            halved_at: None,
            fastest: None,
        }
    }

    /// How many requests may be in flight.
    pub(super) fn limit(&self, max: usize) -> usize {
        self.limit.min(max).max(1)
    }

    pub(super) fn circuit(&self) -> Circuit {
        self.circuit
    }

    pub(super) fn consecutive_failures(&self) -> u32 {
        self.consecutive_failures
    }

    /// Applies the rules for an endpoint with an owner, or with `None` those for any other.
    pub(super) fn set_owned_delay_max(&mut self, delay_max: Option<Duration>) {
        self.owned_delay_max = delay_max;
    }

    /// Makes the next probe of an open circuit due.
    pub(super) fn probe_now(&mut self, now: Instant) {
        if let Circuit::Open { probe_at, .. } = &mut self.circuit {
            *probe_at = now.min(*probe_at);
        }
    }

    /// How many more requests may start.
    pub(super) fn free(&self, in_flight: usize, max: usize, now: Instant) -> usize {
        match self.circuit {
            Circuit::Closed => self.limit(max).saturating_sub(in_flight),
            Circuit::Open { probe_at, .. } => usize::from(in_flight == 0 && now >= probe_at),
        }
    }

    /// The rate limit during a slow start.
    pub(super) fn rate_max_per_s(&self, now: Instant) -> Option<u32> {
        let closed_for = now.duration_since(self.closed_at?);
        let seconds = u32::try_from(closed_for.as_secs()).unwrap_or(u32::MAX);
        (closed_for < SLOW_START_FOR).then(|| SLOW_START_PER_S * (1 + seconds))
    }

    /// Adapts to the result of one request, which `in_flight` includes.
    pub(super) fn record(&mut self, feedback: Feedback, in_flight: usize, now: Instant) {
        match feedback {
            Feedback::Busy(took) if self.owned_delay_max.is_some() => self.record_failure(took, FAILURES_MAX, now),
            Feedback::Busy(took) => self.record_failure(took, u32::MAX, now),
            Feedback::NoResponse(took) => self.record_failure(took, FAILURES_MAX, now),
            Feedback::Rejection => {
                self.record_response(now);
            }
            Feedback::Success(took) => {
                self.last_success = now;
                let was_open = self.record_response(now);
                // The limit grows only while it is being used.
                if !was_open && in_flight * 2 > self.limit && self.is_latency_stable(took, now) {
                    self.limit += 1;
                }
            }
        }
    }

    /// Closes the circuit, and returns whether it was open.
    fn record_response(&mut self, now: Instant) -> bool {
        self.consecutive_failures = 0;
        let was_open = self.circuit != Circuit::Closed;
        if was_open {
            self.circuit = Circuit::Closed;
            self.limit = 1;
            self.fastest = None;
            self.closed_at = Some(now);
        }
        was_open
    }

    /// `open_after` consecutive failures open the circuit immediately.
    fn record_failure(&mut self, took: Duration, open_after: u32, now: Instant) {
        if self.consecutive_failures == 0 {
            self.failing_since = now.checked_sub(took).unwrap_or(now);
        }
        self.consecutive_failures = self.consecutive_failures.saturating_add(1);

        // An open circuit only schedules its next probe.
        if let Circuit::Open { since, probe_at, wait } = self.circuit {
            // Only a probe extends the delay, not a request that was in flight when the circuit opened.
            if now.checked_sub(took).is_some_and(|began| began >= probe_at) {
                let wait = (wait * 2).min(self.probe_wait_max(now.duration_since(since)));
                let fresh_at = self.failing_since + FRESH_ATTEMPT_AFTER;
                let probe_at = if now < fresh_at { fresh_at.min(now + wait) } else { now + wait };
                self.circuit = Circuit::Open { since, probe_at, wait };
            }
            return;
        }

        // Open it if the failures are many, or have lasted long without a success.
        let dead_for = DEAD_FOR.max(took * 2);
        let dead = self.consecutive_failures >= FAILURES_MIN && now.duration_since(self.last_success) >= dead_for;
        if dead || self.consecutive_failures >= open_after {
            let wait = PROBE_WAIT.0;
            self.circuit = Circuit::Open { since: now, probe_at: now + wait, wait };
            return;
        }

        // Otherwise halve the limit, once for all requests that were in flight together.
        if self.halved_at.is_none_or(|at| now.duration_since(at) >= took) {
            let least = if self.consecutive_failures < FAILURES_MIN { self.start.min(self.limit) } else { 1 };
            self.limit = (self.limit / 2).max(least);
            self.halved_at = Some(now);
        }
    }

    fn probe_wait_max(&self, open_for: Duration) -> Duration {
        let Some(delay_max) = self.owned_delay_max else { return PROBE_WAIT.1 };
        (open_for / OWNED_PROBE_DIVISOR).clamp(PROBE_WAIT.1, OWNED_PROBE_WAIT_MAX).min(delay_max).max(PROBE_WAIT.0)
    }

    fn is_latency_stable(&mut self, took: Duration, now: Instant) -> bool {
        let fastest = match self.fastest {
            Some((fastest, since)) if now.duration_since(since) < FASTEST_FOR => {
                self.fastest = Some((fastest.min(took), since));
                fastest.min(took)
            }
            _ => {
                self.fastest = Some((took, now));
                took
            }
        };
        took <= FAST_ENOUGH || took <= fastest * SLOWER_THAN
    }
}

#[cfg(test)]
#[path = "concurrency_test.rs"]
mod tests;
