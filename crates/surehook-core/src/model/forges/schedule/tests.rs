//! Tables of waits, and of the failures that have lasted.

use super::*;

/// The counts of earlier failures that the backoff tables cover.
const FAILURES: [i32; 5] = [0, 1, 2, 5, i32::MAX];

fn backoffs_s(error: &PollError, interval_s: i32) -> [u64; 5] {
    FAILURES.map(|failures| {
        Schedule::new(Work::Poll, interval_s, failures).after_failure(error, Jitter::NONE).unwrap().as_secs()
    })
}

fn rate_limited() -> PollError {
    PollError { is_rate_limited: true, ..PollError::unreachable("429") }
}

#[test]
fn backoff_doubles_up_to_five_minutes_or_the_interval() {
    let cases = [(1, [1, 2, 4, 32, 300]), (60, [15, 30, 60, 300, 300]), (3600, [15, 30, 60, 480, 3600])];
    for (interval_s, expected) in cases {
        assert_eq!(backoffs_s(&PollError::unreachable("503"), interval_s), expected, "every {interval_s} s");
        assert_eq!(backoffs_s(&PollError::rejected("401"), interval_s), expected, "every {interval_s} s");
    }
}

#[test]
fn a_rate_limit_waits_from_two_minutes_up_to_fifteen_or_the_interval() {
    let cases =
        [(1, [120, 240, 480, 900, 900]), (100, [200, 400, 800, 900, 900]), (3600, [600, 1200, 2400, 3600, 3600])];
    for (interval_s, expected) in cases {
        assert_eq!(backoffs_s(&rate_limited(), interval_s), expected, "every {interval_s} s");
    }
}

#[test]
fn missing_refs_keep_the_regular_schedule() {
    let error = PollError { problem: RemoteProblem::RefsMissing, ..PollError::unreachable("missing") };
    assert_eq!(Schedule::new(Work::Poll, 60, 8).after_failure(&error, Jitter::from_random(99)), None);
}

#[test]
fn jitter_shortens_a_backoff_by_at_most_half() {
    for (byte, expected_s) in [(0, 120), (51, 108), (170, 80), (255, 60)] {
        let wait = Schedule::new(Work::Poll, 60, 0).after_failure(&rate_limited(), Jitter::from_random(byte));
        assert_eq!(wait, Some(Duration::from_secs(expected_s)), "byte {byte}");
    }
}

#[test]
fn every_200_repositories_add_an_interval_between_listings() {
    for (repositories, expected_s) in [(0, 60), (1, 60), (200, 60), (201, 120), (400, 120), (10_000, 3000)] {
        let wait = Schedule::new(Work::Listing, 60, 3).after_success(repositories);
        assert_eq!(wait.as_secs(), expected_s, "{repositories} repositories");
    }
}

#[test]
fn a_failed_listing_waits_for_its_backoff_and_as_long_as_the_forge_requests() {
    let cases = [(0, None, 15), (2, None, 60), (2, Some(5), 60), (2, Some(61), 61), (9, Some(3600), 3600)];
    for (failures, requested_s, expected_s) in cases {
        let requested = requested_s.map(Duration::from_secs);
        let wait = Schedule::new(Work::Listing, 60, failures).after_refusal(&PollError::unreachable("403"), requested);
        assert_eq!(wait.as_secs(), expected_s, "{failures} failures, {requested:?} requested");
    }
}

#[test]
fn comparisons_and_recovery_keep_the_interval_within_their_limits() {
    for (work, expected_s) in [(Work::Comparison, [5, 60, 300]), (Work::Recovery, [5, 300, 300])] {
        let waits_s = [1, 60, 3600].map(|interval_s| Schedule::new(work, interval_s, 0).after_success(1).as_secs());
        assert_eq!(waits_s, expected_s, "{work:?}");
    }
}

#[test]
fn a_comparison_is_retried_within_five_minutes_whatever_the_forge_requests() {
    for (failures, requested_s, expected_s) in [(0, None, 60), (1, None, 120), (9, None, 300), (0, Some(3600), 300)] {
        let schedule = Schedule::new(Work::Comparison, 86_400, failures);
        let wait = schedule.after_refusal(&PollError::rejected("403"), requested_s.map(Duration::from_secs));
        assert_eq!(wait.as_secs(), expected_s, "{failures} failures");
    }
}

#[test]
fn a_repeated_rejection_lasts_sooner_than_a_failure_that_may_be_transient() {
    for (work, duration_s, is_rejected_again, expected) in [
        (Work::Poll, 299, false, false),
        (Work::Poll, 300, false, true),
        (Work::Poll, 59, true, false),
        (Work::Poll, 60, true, true),
        (Work::Listing, 59, true, false),
        (Work::Listing, 60, true, true),
        (Work::Comparison, 299, false, false),
        (Work::Comparison, 300, false, true),
        (Work::Comparison, 0, true, true),
    ] {
        let streak = Streak { duration: Duration::from_secs(duration_s), is_rejected_again };
        assert_eq!(Schedule::new(work, 60, 1).has_lasted(streak), expected, "{work:?} {streak:?}");
    }
    let patient = Schedule::new(Work::Listing, 60, 1).with_alert_after(Duration::MAX);
    assert!(!patient.has_lasted(Streak { duration: Duration::from_secs(3600), is_rejected_again: false }));
}

#[test]
fn time_limits_a_backoff_however_many_attempts_have_failed() {
    for (failing_s, is_rejected_again, push_wait_s, expected_s) in [
        (33, false, None, 48),
        (290, false, None, 10),
        (300, false, None, 315),
        (45, true, None, 15),
        (33, false, Some(33), 11),
        (55, false, Some(55), 5),
        (60, false, Some(60), 20),
        (3600, false, Some(0), 10),
        (3600, true, Some(3600), 60),
    ] {
        let streak = Streak { duration: Duration::from_secs(failing_s), is_rejected_again };
        let limit = Schedule::new(Work::Poll, 60, 20).backoff_limit(streak, push_wait_s.map(Duration::from_secs));
        assert_eq!(limit.as_secs(), expected_s, "{streak:?} {push_wait_s:?}");
    }
}
