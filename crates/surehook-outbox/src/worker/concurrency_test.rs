//! Tests of the adaptive concurrency limit and the circuit breaker.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX: usize = 256;

/// Simulates `count` round trips at the full concurrency limit.
fn rounds(concurrency: &mut Concurrency, now: &mut Instant, count: usize, latency: impl Fn(usize) -> Duration) {
    for _ in 0..count {
        let in_flight = concurrency.limit(MAX);
        let took = latency(in_flight);
        *now += took;
        for _ in 0..in_flight {
            concurrency.record(Feedback::Success(took), in_flight, *now);
        }
    }
}

#[test]
fn adapts_to_the_capacity_of_the_receiver() {
    let mut concurrency = Concurrency::new(8, Instant::now());
    let mut now = Instant::now();
    rounds(&mut concurrency, &mut now, 5, |_| Duration::from_millis(50));
    assert_eq!(concurrency.limit(MAX), 256, "five round trips of 50 ms are enough");
    // This receiver handles 20 requests at once and queues the rest.
    let mut concurrency = Concurrency::new(8, now);
    rounds(&mut concurrency, &mut now, 40, |in_flight| {
        Duration::from_millis(50) * u32::try_from(in_flight.div_ceil(20)).unwrap()
    });
    assert!((20..=80).contains(&concurrency.limit(MAX)), "{}", concurrency.limit(MAX));
}

#[test]
fn an_unused_limit_does_not_grow() {
    let now = Instant::now();
    let mut concurrency = Concurrency::new(8, now);
    for _ in 0..100 {
        concurrency.record(Feedback::Success(Duration::from_millis(1)), 2, now);
    }
    assert_eq!(concurrency.limit(MAX), 8);
}

#[test]
fn sporadic_failures_halve_the_limit_down_to_its_initial_value() {
    let mut now = Instant::now();
    let mut concurrency = Concurrency::new(8, now);
    rounds(&mut concurrency, &mut now, 5, |_| Duration::from_millis(50));
    assert_eq!(concurrency.limit(MAX), 256);
    for _ in 0..4 {
        concurrency.record(Feedback::NoResponse(TIMEOUT), 256, now);
    }
    let halved = concurrency.limit(MAX);
    assert!(halved < 256 && halved * 2 + 1 >= 256, "{halved}");
    for _ in 0..100 {
        now += TIMEOUT;
        concurrency.record(Feedback::NoResponse(TIMEOUT), 1, now);
        concurrency.record(Feedback::Success(Duration::from_millis(5)), 1, now);
    }
    assert_eq!(concurrency.limit(MAX), 8, "50% loss keeps the initial limit");
    assert_eq!(concurrency.circuit(), Circuit::Closed);
}

#[test]
fn transient_failures_open_the_circuit_and_a_successful_probe_closes_it() {
    let mut now = Instant::now();
    let mut concurrency = Concurrency::new(8, now);
    for _ in 0..7 {
        now += TIMEOUT;
        concurrency.record(Feedback::NoResponse(TIMEOUT), 8, now);
        assert_eq!(concurrency.circuit(), Circuit::Closed, "a short outage keeps the circuit closed");
    }
    now += TIMEOUT;
    concurrency.record(Feedback::NoResponse(TIMEOUT), 8, now);
    assert!(matches!(concurrency.circuit(), Circuit::Open { .. }));
    // Requests that were in flight change nothing. Only one probe is sent, when it is due.
    for late in [Duration::ZERO, TIMEOUT] {
        concurrency.record(Feedback::NoResponse(TIMEOUT), 8, now + late);
    }
    assert_eq!(concurrency.free(0, MAX, now), 0);
    let mut waits = Vec::new();
    for _ in 0..8 {
        let Circuit::Open { probe_at, .. } = concurrency.circuit() else { panic!("it stays open") };
        waits.push(probe_at.duration_since(now).as_secs());
        assert_eq!((concurrency.free(0, MAX, probe_at), concurrency.free(1, MAX, probe_at)), (1, 0));
        now = probe_at + TIMEOUT;
        concurrency.record(Feedback::NoResponse(TIMEOUT), 1, now);
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 3, 60, 60], "the sixth probe comes a minute after the first failure");
    concurrency.record(Feedback::Success(Duration::from_millis(3)), 1, now);
    assert_eq!((concurrency.circuit(), concurrency.limit(MAX)), (Circuit::Closed, 1));
    let mut limits = Vec::new();
    for _ in 0..4 {
        rounds(&mut concurrency, &mut now, 1, |_| Duration::from_millis(3));
        limits.push(concurrency.limit(MAX));
    }
    assert_eq!(limits, [2, 4, 8, 16]);
}

#[test]
fn one_round_of_long_timeouts_keeps_the_circuit_closed_and_the_second_opens_it() {
    let timeout = Duration::from_secs(60);
    let start = Instant::now();
    let mut concurrency = Concurrency::new(8, start);
    (0..8).for_each(|_| concurrency.record(Feedback::NoResponse(timeout), 8, start + timeout));
    assert_eq!((concurrency.circuit(), concurrency.limit(MAX)), (Circuit::Closed, 8));
    concurrency.record(Feedback::NoResponse(timeout), 8, start + timeout * 2);
    assert!(matches!(concurrency.circuit(), Circuit::Open { .. }));
}

#[test]
fn the_rate_ramps_up_after_an_outage() {
    let mut now = Instant::now();
    let mut concurrency = Concurrency::new(8, now);
    let second = Duration::from_secs(1);
    assert_eq!(concurrency.rate_max_per_s(now + second), None, "no slow start without an outage");
    for _ in 0..50 {
        concurrency.record(Feedback::NoResponse(TIMEOUT), 8, now);
    }
    now += second;
    concurrency.record(Feedback::Success(Duration::from_millis(3)), 1, now);
    let rates = [0, 1, 2, 59, 60].map(|seconds| concurrency.rate_max_per_s(now + second * seconds));
    assert_eq!(rates, [Some(500), Some(1_000), Some(1_500), Some(30_000), None]);
}

#[test]
fn many_refused_connections_open_the_circuit_immediately() {
    let now = Instant::now();
    let mut concurrency = Concurrency::new(8, now);
    for _ in 0..50 {
        concurrency.record(Feedback::NoResponse(TIMEOUT), 8, now);
    }
    assert!(matches!(concurrency.circuit(), Circuit::Open { .. }));
    // Busy responses lower the limit, but open the circuit only after 15 seconds.
    let mut busy = Concurrency::new(8, now);
    for n in 0..100 {
        let now = now + Duration::from_millis(10) * n;
        busy.record(Feedback::Busy(Duration::from_millis(10)), 8, now);
        assert_eq!(busy.circuit(), Circuit::Closed);
    }
    assert_eq!(busy.limit(MAX), 1);
    busy.record(Feedback::Busy(Duration::from_millis(10)), 1, now + DEAD_FOR);
    assert!(matches!(busy.circuit(), Circuit::Open { .. }));
    // A rejection shows that the receiver is reachable.
    concurrency.record(Feedback::Rejection, 1, now);
    assert_eq!(concurrency.circuit(), Circuit::Closed);
}

#[test]
fn an_operator_can_make_the_next_probe_due() {
    let now = Instant::now();
    let mut concurrency = Concurrency::new(4, now);
    (0..FAILURES_MAX).for_each(|_| concurrency.record(Feedback::NoResponse(Duration::ZERO), 1, now));
    assert_eq!(concurrency.free(0, 8, now), 0);
    concurrency.probe_now(now);
    assert_eq!(concurrency.free(0, 8, now), 1);
}

/// The number of requests in a day to an endpoint with an endless backlog, which always fails in this way.
fn requests_in_a_day(feedback: Feedback, owned_delay_max: Option<Duration>) -> usize {
    let start = Instant::now();
    let mut concurrency = Concurrency::new(8, start);
    concurrency.set_owned_delay_max(owned_delay_max);
    let mut requests = 0;
    for now in (0..86_400).map(|second| start + Duration::from_secs(second)) {
        for _ in 0..concurrency.free(0, MAX, now) {
            concurrency.record(feedback, 1, now);
            requests += 1;
        }
    }
    requests
}

#[test]
fn a_dead_endpoint_with_an_owner_gets_few_requests() {
    let ten_hours = Some(Duration::from_secs(36_000));
    for feedback in [Feedback::Busy(Duration::ZERO), Feedback::NoResponse(Duration::ZERO)] {
        let requests = requests_in_a_day(feedback, ten_hours);
        assert!((40..120).contains(&requests), "{requests} after {feedback:?}");
        assert!(requests_in_a_day(feedback, None) > 1_440, "without an owner, after {feedback:?}");
        assert!(requests_in_a_day(feedback, Some(Duration::from_secs(30))) > 2_800, "a shorter delay wins");
    }
}
