//! Table and property tests of the retry policy.

use super::*;
use proptest::prelude::*;

const POLICY: Policy = Policy {
    max_attempts: 5,
    max_unanswered: 20,
    count_every_silence: false,
    max_age: Duration::from_secs(3 * 86400),
    retry_max_delay: Duration::from_secs(300),
    conflict: Conflict::Success,
};
const NO_RESPONSE: AttemptResponse = AttemptResponse::Silence { sent: true };

fn status(code: u16) -> AttemptResponse {
    AttemptResponse::Status(code, None)
}

fn head(strikes: u32, unanswered: u32, others_got_through: bool) -> Head {
    Head { attempts: strikes + unanswered, strikes, unanswered, others_got_through, ..Head::default() }
}

fn retry_s(seconds: f64) -> Next {
    Next::Retry(Duration::from_secs_f64(seconds))
}

#[test]
fn each_response_has_its_outcome_and_delay() {
    let textbook = Policy { count_every_silence: true, max_unanswered: 5, ..POLICY };
    let foreign = Policy { conflict: Conflict::Auto, ..POLICY };
    let strict = Policy { conflict: Conflict::Strike, ..POLICY };
    let arrived = Head { may_have_arrived: true, ..head(0, 1, false) };
    let old = Head { age: Duration::from_secs(4 * 86400), ..head(0, 1, true) };
    let old_in_outage = Head { others_got_through: false, ..old };
    let dead = Next::Dead;
    // (what it shows, policy, head, answer, outcome, next at jitter 0)
    let table = [
        ("2xx is delivered", POLICY, head(0, 0, false), status(204), AttemptOutcome::Success, Next::Published),
        (
            "409 from a native receiver is delivered",
            POLICY,
            head(0, 0, false),
            status(409),
            AttemptOutcome::Conflict,
            Next::Published,
        ),
        (
            "409 from another receiver at the first try",
            foreign,
            head(0, 0, false),
            status(409),
            AttemptOutcome::Strike,
            retry_s(3.75),
        ),
        (
            "409 from another receiver after timeout",
            foreign,
            arrived,
            status(409),
            AttemptOutcome::Conflict,
            Next::Published,
        ),
        ("409 where it is a rejection", strict, arrived, status(409), AttemptOutcome::Strike, retry_s(3.75)),
        ("410 pauses", POLICY, head(0, 0, false), status(410), AttemptOutcome::Gone, Next::PauseEndpoint),
        ("first rejection", POLICY, head(0, 0, false), status(500), AttemptOutcome::Strike, retry_s(3.75)),
        ("second rejection", POLICY, head(1, 0, false), status(404), AttemptOutcome::Strike, retry_s(22.5)),
        ("third rejection", POLICY, head(2, 0, false), status(400), AttemptOutcome::Strike, retry_s(90.0)),
        ("fourth rejection", POLICY, head(3, 0, false), status(401), AttemptOutcome::Strike, retry_s(225.0)),
        (
            "fifth rejection",
            POLICY,
            head(4, 0, false),
            status(500),
            AttemptOutcome::Strike,
            dead(DeadLetterReason::MaxAttempts),
        ),
        (
            "a redirect is a rejection",
            POLICY,
            head(4, 0, false),
            status(301),
            AttemptOutcome::Strike,
            dead(DeadLetterReason::MaxAttempts),
        ),
        (
            "413 is a rejection",
            POLICY,
            head(4, 0, false),
            status(413),
            AttemptOutcome::Strike,
            dead(DeadLetterReason::MaxAttempts),
        ),
        ("busy is not a rejection", POLICY, head(4, 0, false), status(503), AttemptOutcome::Busy, retry_s(0.75)),
        ("429 is not a rejection", POLICY, head(4, 0, false), status(429), AttemptOutcome::Busy, retry_s(0.75)),
        ("first timeout", POLICY, head(0, 0, false), NO_RESPONSE, AttemptOutcome::Unanswered, retry_s(0.75)),
        (
            "timeout waits longer each time",
            POLICY,
            head(0, 5, false),
            NO_RESPONSE,
            AttemptOutcome::Unanswered,
            retry_s(24.0),
        ),
        (
            "timeout waits a minute at most",
            POLICY,
            head(0, 15, false),
            NO_RESPONSE,
            AttemptOutcome::Unanswered,
            retry_s(45.0),
        ),
        (
            "twentieth timeout while others succeed",
            POLICY,
            head(0, 19, true),
            NO_RESPONSE,
            AttemptOutcome::Unanswered,
            dead(DeadLetterReason::MaxUnanswered),
        ),
        (
            "textbook: fifth timeout dead-letters",
            textbook,
            head(0, 4, false),
            NO_RESPONSE,
            AttemptOutcome::Unanswered,
            dead(DeadLetterReason::MaxUnanswered),
        ),
        (
            "textbook: busy counts too",
            textbook,
            head(0, 4, false),
            status(502),
            AttemptOutcome::Busy,
            dead(DeadLetterReason::MaxUnanswered),
        ),
        (
            "too old while others succeed",
            POLICY,
            old,
            NO_RESPONSE,
            AttemptOutcome::Unanswered,
            dead(DeadLetterReason::MaxAge),
        ),
        ("old, in an outage", POLICY, old_in_outage, NO_RESPONSE, AttemptOutcome::Unanswered, retry_s(1.5)),
    ];
    for (what, policy, head, answer, outcome, next) in table {
        let verdict = evaluate(&policy, head, answer, || 0.0);
        assert_eq!((verdict.outcome, verdict.next), (outcome, next), "{what}");
        assert_eq!(verdict.head.attempts, head.attempts + 1, "{what}: every request counts as an attempt");
    }
}

#[test]
fn outage_of_any_length_creates_no_dead_letter() {
    let mut head = Head::default();
    for _ in 0..10_000 {
        let verdict = evaluate(&POLICY, Head { age: Duration::from_secs(1 << 30), ..head }, NO_RESPONSE, || 0.5);
        assert!(matches!(verdict.next, Next::Retry(_)), "{verdict:?}");
        head = verdict.head;
    }
    assert_eq!((head.attempts, head.unanswered, head.strikes), (10_000, 0, 0));
    assert!(head.may_have_arrived);
}

#[test]
fn gateway_error_marks_a_possible_duplicate_but_refused_connection_does_not() {
    for (answer, arrived) in [
        (status(502), true),
        (status(504), true),
        (status(503), false),
        (status(429), false),
        (AttemptResponse::Silence { sent: false }, false),
    ] {
        assert_eq!(evaluate(&POLICY, Head::default(), answer, || 0.0).head.may_have_arrived, arrived, "{answer:?}");
    }
}

#[test]
fn retry_after_is_parsed_if_valid_and_ignored_otherwise() {
    let now_s = 1_800_000_000;
    let seconds = |n| Some(Duration::from_secs(n));
    for (value, expected) in [
        ("120", seconds(120)),
        (" 7 ", seconds(7)),
        ("0", None),
        ("-1", None),
        ("banana", None),
        ("", None),
        ("1.5", None),
        ("999999999", Some(RETRY_AFTER_MAX)),
        ("99999999999999999999999999", Some(RETRY_AFTER_MAX)),
        ("Fri, 15 Jan 2027 08:01:00 GMT", seconds(60)),
        ("Fri, 15 Jan 2027 07:00:00 GMT", None),
        ("Thu, 15 Jan 2037 08:01:00 GMT", Some(RETRY_AFTER_MAX)),
    ] {
        assert_eq!(parse_retry_after(value.as_bytes(), now_s), expected, "{value:?}");
    }
    assert_eq!(parse_retry_after(b"\xff\xfe", now_s), None);
}

#[test]
fn jitter_spreads_simultaneous_retries() {
    let retry_after = |seconds| AttemptResponse::Status(429, Some(Duration::from_secs(seconds)));
    for answer in [NO_RESPONSE, status(500), status(503), retry_after(1), retry_after(5), retry_after(120)] {
        for before in [head(0, 0, false), head(0, 1, false), head(1, 4, false)] {
            let mut delays: Vec<Duration> = (0..1000u32)
                .map(|i| match evaluate(&POLICY, before, answer, || f64::from(i) / 999.0).next {
                    Next::Retry(delay) => delay,
                    other => panic!("{other:?}"),
                })
                .collect();
            delays.sort_unstable();
            let all = delays[999] - delays[0];
            assert!(all >= Duration::from_secs(1), "{answer:?} after {before:?}: all within {all:?}");
            let densest = delays.windows(200).map(|some| some[199] - some[0]).min().unwrap();
            assert!(densest >= Duration::from_millis(100), "{answer:?} after {before:?}: 200 within {densest:?}");
        }
    }
}

proptest! {
    #[test]
    fn retry_delay_is_between_retry_after_and_the_cap(
        strikes in 0u32..4, transient_failures in 0u32..200, requested in 0u64..100_000, cap_ms in 10u64..1_000_000, code in 300u16..600, jitter in 0.0f64..1.0
    ) {
        let policy = Policy { retry_max_delay: Duration::from_millis(cap_ms), ..POLICY };
        let requested = Duration::from_secs(requested);
        let before = Head { attempts: strikes + transient_failures, strikes, ..Head::default() };
        if let Next::Retry(delay) = evaluate(&policy, before, AttemptResponse::Status(code, Some(requested)), || jitter).next {
            let requested = requested.min(RETRY_AFTER_MAX);
            prop_assert!(delay >= requested);
            prop_assert!(delay <= policy.retry_max_delay.max(requested + requested.mul_f64(0.1).max(SPREAD_MIN)));
        }
        if let Next::Retry(delay) = evaluate(&policy, before, AttemptResponse::Silence { sent: false }, || jitter).next {
            prop_assert!(delay <= policy.retry_max_delay && delay > Duration::ZERO);
        }
    }

    #[test]
    fn reading_retry_after_never_panics(value in proptest::collection::vec(any::<u8>(), 0..40), now_s in any::<i64>()) {
        if let Some(wait) = parse_retry_after(&value, now_s) {
            prop_assert!(wait <= RETRY_AFTER_MAX && wait > Duration::ZERO);
        }
    }
}
