//! Tests of the adaptive concurrency limit and the circuit breaker.

use super::*;

const TIMEOUT: Duration = Duration::from_secs(2);
const MAX: usize = 256;

/// Simulates `count` round trips at the full concurrency limit.
fn rounds(window: &mut Window, now: &mut Instant, count: usize, latency: impl Fn(usize) -> Duration) {
    for _ in 0..count {
        let under_way = window.limit(MAX);
        let took = latency(under_way);
        *now += took;
        for _ in 0..under_way {
            window.heard(Heard::Success(took), under_way, *now);
        }
    }
}

#[test]
fn it_finds_the_concurrency_that_a_slow_receiver_bears() {
    let (mut window, mut now) = (Window::new(8, Instant::now()), Instant::now());
    rounds(&mut window, &mut now, 5, |_| Duration::from_millis(50));
    assert_eq!(window.limit(MAX), 256, "five round trips of 50 ms are enough");
    // This receiver handles 20 requests at once and queues the rest.
    let mut window = Window::new(8, now);
    rounds(&mut window, &mut now, 40, |under_way| {
        Duration::from_millis(50) * u32::try_from(under_way.div_ceil(20)).unwrap()
    });
    assert!((20..=80).contains(&window.limit(MAX)), "{}", window.limit(MAX));
}

#[test]
fn room_that_is_not_used_does_not_grow() {
    let now = Instant::now();
    let mut window = Window::new(8, now);
    for _ in 0..100 {
        window.heard(Heard::Success(Duration::from_millis(1)), 2, now);
    }
    assert_eq!(window.limit(MAX), 8);
}

#[test]
fn silence_halves_it_once_in_a_while_and_not_below_its_beginning_while_others_are_answered() {
    let mut now = Instant::now();
    let mut window = Window::new(8, now);
    rounds(&mut window, &mut now, 5, |_| Duration::from_millis(50));
    assert_eq!(window.limit(MAX), 256);
    for _ in 0..4 {
        window.heard(Heard::Silence(TIMEOUT), 256, now);
    }
    let halved = window.limit(MAX);
    assert!(halved < 256 && halved * 2 + 1 >= 256, "{halved}");
    for _ in 0..100 {
        now += TIMEOUT;
        window.heard(Heard::Silence(TIMEOUT), 1, now);
        window.heard(Heard::Success(Duration::from_millis(5)), 1, now);
    }
    assert_eq!(window.limit(MAX), 8, "50% loss keeps the initial limit");
    assert_eq!(window.circuit(), Circuit::Closed);
}

#[test]
fn the_circuit_opens_after_silence_probes_and_ramps_up() {
    let mut now = Instant::now();
    let mut window = Window::new(8, now);
    for _ in 0..7 {
        now += TIMEOUT;
        window.heard(Heard::Silence(TIMEOUT), 8, now);
        assert_eq!(window.circuit(), Circuit::Closed, "a short outage keeps the circuit closed");
    }
    now += TIMEOUT;
    window.heard(Heard::Silence(TIMEOUT), 8, now);
    assert!(matches!(window.circuit(), Circuit::Open { .. }));
    // Requests that were in flight change nothing. Only one probe is sent, when it is due.
    for late in [Duration::ZERO, TIMEOUT] {
        window.heard(Heard::Silence(TIMEOUT), 8, now + late);
    }
    assert_eq!(window.free(0, MAX, now), 0);
    let mut waits = Vec::new();
    for _ in 0..8 {
        let Circuit::Open { probe_at, .. } = window.circuit() else { panic!("it stays open") };
        waits.push(probe_at.duration_since(now).as_secs());
        assert_eq!((window.free(0, MAX, probe_at), window.free(1, MAX, probe_at)), (1, 0));
        now = probe_at + TIMEOUT;
        window.heard(Heard::Silence(TIMEOUT), 1, now);
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
    window.heard(Heard::Success(Duration::from_millis(3)), 1, now);
    assert_eq!((window.circuit(), window.limit(MAX)), (Circuit::Closed, 1));
    let mut limits = Vec::new();
    for _ in 0..4 {
        rounds(&mut window, &mut now, 1, |_| Duration::from_millis(3));
        limits.push(window.limit(MAX));
    }
    assert_eq!(limits, [2, 4, 8, 16]);
}

#[test]
fn what_waited_for_a_receiver_that_is_back_goes_out_at_a_pace_that_grows() {
    let mut now = Instant::now();
    let mut window = Window::new(8, now);
    let second = Duration::from_secs(1);
    assert_eq!(window.rate_max_per_s(now + second), None, "no slow start without an outage");
    for _ in 0..50 {
        window.heard(Heard::Silence(TIMEOUT), 8, now);
    }
    now += second;
    window.heard(Heard::Success(Duration::from_millis(3)), 1, now);
    let rates = [0, 1, 2, 59, 60].map(|seconds| window.rate_max_per_s(now + second * seconds));
    assert_eq!(rates, [Some(500), Some(1_000), Some(1_500), Some(30_000), None]);
}

#[test]
fn a_flood_of_refused_connections_opens_it_at_once() {
    let now = Instant::now();
    let mut window = Window::new(8, now);
    for _ in 0..50 {
        window.heard(Heard::Silence(TIMEOUT), 8, now);
    }
    assert!(matches!(window.circuit(), Circuit::Open { .. }));
    // Busy responses lower the limit, but open the circuit only after 15 seconds.
    let mut busy = Window::new(8, now);
    for n in 0..100 {
        let now = now + Duration::from_millis(10) * n;
        busy.heard(Heard::Busy(Duration::from_millis(10)), 8, now);
        assert_eq!(busy.circuit(), Circuit::Closed);
    }
    assert_eq!(busy.limit(MAX), 1);
    busy.heard(Heard::Busy(Duration::from_millis(10)), 1, now + DEAD_FOR);
    assert!(matches!(busy.circuit(), Circuit::Open { .. }));
    // A rejection shows that the receiver is reachable.
    window.heard(Heard::Answer, 1, now);
    assert_eq!(window.circuit(), Circuit::Closed);
}
